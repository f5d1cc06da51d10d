//! `cargo xtask docs`: generates the pages in docs/reference from the code.

mod flags;

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use self::flags::Help;
use crate::cargo_metadata::Workspace;
use crate::{chart, checkout, products, program};

pub(crate) fn generate() -> Result<()> {
    for (path, page) in pages(&Workspace::read()?)? {
        File::create(&path)
            .and_then(|mut file| file.write_all(page.as_bytes()))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    // Unit tests compare the other pages with the code, and rewrite them if this variable is set.
    let mut tests = program::cargo();
    tests.args(["test", "--workspace", "--lib", "--quiet", "reference"]);
    program::output(tests.env("PILOTHOUSE_UPDATE_DOCS", "1")).map(drop)
}

/// Fails if the reference of the flags or of the configuration is out of date.
pub(crate) fn check(workspace: &Workspace) -> Result<()> {
    for (path, page) in pages(workspace)? {
        let is_current = fs::read_to_string(&path).unwrap_or_default() == page;
        ensure!(is_current, "{} is out of date: run `cargo xtask docs`", path.display());
    }
    Ok(())
}

fn pages(workspace: &Workspace) -> Result<[(PathBuf, String); 2]> {
    let folder = checkout::root().join("docs/reference");
    Ok([
        (folder.join("configuration.md"), chart::configuration::page()?),
        (folder.join("flags.md"), flags_page(workspace)?),
    ])
}

fn flags_page(workspace: &Workspace) -> Result<String> {
    program::run(&mut products::debug_build(workspace))?;
    let mut names: Vec<_> = workspace.products().map(|package| package.name.as_str()).collect();
    names.sort_by_key(|name| (*name != "pilothouse", *name));
    let mut helps = Vec::new();
    for name in names {
        read_helps(&products::debug_directory(workspace).join(name), name, &mut helps)?;
    }
    Ok(flags::page(&helps))
}

/// Reads the help of `command`, such as `pilothouse backup`, and of all its subcommands.
fn read_helps(binary: &Path, command: &str, into: &mut Vec<Help>) -> Result<()> {
    let mut program = program::program(binary);
    // The help shows the current value of each environment variable.
    program.args(command.split(' ').skip(1)).arg("--help").env_clear();
    let help = Help::parse(command, &program::output(&mut program)?);
    let subcommands: Vec<_> = help.subcommands().map(|name| format!("{command} {name}")).collect();
    into.push(help);
    subcommands.iter().try_for_each(|command| read_helps(binary, command, into))
}
