//! Runs cargo-deny over deny.toml, built once into the cache directory when it is not installed.
//! Advisories are left out: they need a database from the network, and change without a commit.

use std::ffi::OsString;

use anyhow::Result;

use crate::{checkout, machine, program};

/// What deny.toml is written for.
const VERSION: &str = "0.20.2";

pub(super) fn check() -> Result<()> {
    let deny = installed_or_built()?;
    program::run(program::program(deny).args(["--workspace", "check", "bans", "licenses", "sources"]))
}

/// What starts cargo-deny.
pub(super) fn installed_or_built() -> Result<OsString> {
    if let Some(installed) = machine::find("cargo-deny") {
        return Ok(installed.into());
    }
    let root = checkout::cache_directory()?.join("tools").join(format!("cargo-deny-{VERSION}"));
    let binary = root.join("bin/cargo-deny");
    if !binary.is_file() {
        eprintln!("building cargo-deny {VERSION} (once)");
        let mut install = program::cargo();
        // It runs for seconds; optimising it would take minutes.
        install.args(["install", "--debug", "--config", "profile.dev.debug=false", "--quiet", "--locked"]);
        install.args(["cargo-deny", "--version", VERSION, "--root"]).arg(&root);
        program::run(&mut install)?;
    }
    Ok(binary.into())
}
