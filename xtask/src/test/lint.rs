//! The lint suite: checks that run no test.

use std::path::PathBuf;

use anyhow::Result;

use crate::cargo_metadata::Workspace;
use crate::{cargo_tools, docs, program, requirements, tidy};

/// The version that deny.toml is written for.
const CARGO_DENY: &str = "0.20.2";

pub(super) fn run(workspace: &Workspace) -> Result<()> {
    program::run(program::cargo().args(["fmt", "--all", "--check"]))?;
    tidy::run()?;
    // `--all-targets` leaves out the system tests, because they have `test = false`.
    for targets in [&["--all-targets"][..], &["--test", "*"]] {
        let mut clippy = program::cargo();
        clippy.args(["clippy", "--workspace", "--all-features"]).args(targets);
        program::run(clippy.args(["--", "--deny", "warnings"]))?;
    }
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
    let build = || cargo_tools::ensure("cargo-deny", CARGO_DENY, &[], "cargo-deny");
    requirements::find("cargo-deny").map_or_else(build, Ok)
}
