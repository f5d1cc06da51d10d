//! The suite `install`: the two ways to get a working `pilothouse up` without a checkout.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};

use crate::architecture::Architecture;
use crate::cargo_metadata::Workspace;
use crate::components::{self, Release};
use crate::images::SourceCommit;
use crate::{checkout, products, program, release};

const PAGE: &str = "docs/command.md";
/// The start of the manual's command, below `<!-- test: cargo-install -->`.
const CARGO_INSTALL: &str = "cargo install --git URL";

/// `scratch` must be outside the checkout, so that cargo does not find our configuration.
pub(super) fn run(workspace: &Workspace, release: &Release, scratch: &Path) -> Result<()> {
    let upstream = components::ensure_minimal(release)?;
    let page = fs::read_to_string(checkout::root().join(PAGE))?;
    let documented = page.lines().find(|line| line.starts_with(CARGO_INSTALL));
    let documented = documented.with_context(|| format!("{PAGE} has no `{CARGO_INSTALL}`"))?;

    let unpacked = unpack_archive(workspace, scratch)?;
    let link = scratch.join("pilothouse");
    std::os::unix::fs::symlink(unpacked.join("pilothouse"), &link)?;
    start_and_stop(&link, &upstream, scratch).context("the archive does not work")?;

    fs::remove_file(unpacked.join("etcd-supervisor"))?;
    let failed = up(&link, &upstream, scratch)?.output()?;
    let error = String::from_utf8_lossy(&failed.stderr);
    ensure!(error.contains(documented), "the error for a missing binary lacks the manual's command: {error}");

    let installed = cargo_install(documented, scratch)?;
    start_and_stop(&installed, &upstream, scratch).context("the installed binaries do not work")
}

/// Returns the folder with the binaries.
fn unpack_archive(workspace: &Workspace, scratch: &Path) -> Result<PathBuf> {
    program::run(&mut products::static_build(workspace))?;
    let commit = SourceCommit::of_checkout()?;
    let archive = release::write_archive(
        workspace,
        "0.0.0",
        products::TEST_PROFILE,
        Architecture::host()?,
        &commit,
        scratch,
    )?;

    let folder = scratch.join("my tools");
    fs::create_dir(&folder)?;
    let mut tar = program::program("tar");
    program::run(
        tar.args(["--extract", "--strip-components=1", "--file"]).arg(archive).arg("-C").arg(&folder),
    )?;
    Ok(folder)
}

/// Runs the `documented` command with the last commit, and returns the path of `pilothouse`.
fn cargo_install(documented: &str, scratch: &Path) -> Result<PathBuf> {
    let url = format!("file://{}", checkout::root().display());
    let root = scratch.join("installed");

    let mut install = program::cargo();
    install.args(documented.split(' ').skip(1).map(|word| if word == "URL" { &url } else { word }));
    // An optimized build would take several times as long.
    install.args(["--profile", "trial", "--root"]).arg(&root);
    install.arg("--target-dir").arg(checkout::cache_directory()?.join("cargo-install"));
    // xtask has inherited these from .cargo/config.toml.
    install.env_remove("PROTOC").env_remove("AWS_LC_SYS_NO_JITTER_ENTROPY");
    program::run(install.current_dir(env::temp_dir()))?;
    Ok(root.join("bin/pilothouse"))
}

fn start_and_stop(pilothouse: &Path, upstream: &Path, scratch: &Path) -> Result<()> {
    let works = program::run(&mut up(pilothouse, upstream, scratch)?)
        .and_then(|()| program::run(&mut command(pilothouse, "status", scratch)));
    let stopped = program::run(command(pilothouse, "down", scratch).arg("--purge"));
    works.and(stopped)
}

fn up(pilothouse: &Path, upstream: &Path, scratch: &Path) -> Result<Command> {
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let mut up = command(pilothouse, "up", scratch);
    up.args(["--detach", "--port", &port.to_string(), "--components"]).arg(upstream);
    Ok(up)
}

fn command(pilothouse: &Path, action: &str, scratch: &Path) -> Command {
    let mut command = program::program(pilothouse);
    command.current_dir(scratch).args([action, "--state-dir", "state"]);
    command
}
