//! The lint suite: checks that run no test.

use std::path::PathBuf;

use anyhow::Result;

use crate::cargo_metadata::Workspace;
use crate::{checkout, docs, program, requirements, tidy};

/// The version that deny.toml is written for.
const CARGO_DENY: &str = "0.20.2";

pub(super) fn run(workspace: &Workspace) -> Result<()> {
    program::run(program::cargo().args(["fmt", "--all", "--check"]))?;
    tidy::run()?;

    let mut clippy = program::cargo();
    clippy.args(["clippy", "--workspace", "--all-features", "--all-targets", "--", "--deny", "warnings"]);
    program::run(&mut clippy)?;

    let mut rustdoc = program::cargo();
    rustdoc.args(["doc", "--workspace", "--no-deps"]).env("RUSTDOCFLAGS", "--deny warnings");
    program::run(&mut rustdoc)?;
    docs::check(workspace)?;

    // Advisories need the network and change without a commit. A scheduled workflow checks them.
    let mut deny = program::program(cargo_deny()?);
    deny.args(["--workspace", "check", "--hide-inclusion-graph", "bans", "licenses", "sources"]);
    program::run(&mut deny)
}

/// The installed cargo-deny, or else one that is built once into the cache directory.
fn cargo_deny() -> Result<PathBuf> {
    if let Some(installed) = requirements::find("cargo-deny") {
        return Ok(installed);
    }

    let root = checkout::cache_directory()?.join("tools").join(format!("cargo-deny-{CARGO_DENY}"));
    let binary = root.join("bin/cargo-deny");
    if binary.is_file() {
        return Ok(binary);
    }

    eprintln!("Building cargo-deny {CARGO_DENY} (only once). To skip this, install cargo-deny.");
    let mut install = program::cargo();
    // The tool runs for seconds. An optimized build would take minutes longer.
    install.args(["install", "--debug", "--config", "profile.dev.debug=false", "--quiet", "--locked"]);
    program::run(install.args(["cargo-deny", "--version", CARGO_DENY, "--root"]).arg(&root))?;
    Ok(binary)
}
