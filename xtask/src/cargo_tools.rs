//! Rust programs that are built once into the cache directory.

use std::path::PathBuf;

use anyhow::Result;

use crate::{checkout, program};

/// Returns the binary of the package `name`. `options` are passed to `cargo install`.
/// `alternative` is what a user can install to skip the build.
pub(crate) fn ensure(name: &str, version: &str, options: &[&str], alternative: &str) -> Result<PathBuf> {
    let root = checkout::cache_directory()?.join("tools").join(format!("{name}-{version}"));
    let binary = root.join("bin").join(name);
    if !binary.is_file() {
        eprintln!("Building {name} {version} (only once). To skip this, install {alternative}.");
        let mut install = program::cargo();
        // These tools run for seconds. An optimized build would take minutes longer.
        install.args(["install", "--debug", "--config", "profile.dev.debug=false", "--quiet", "--locked"]);
        program::run(install.args(options).args([name, "--version", version, "--root"]).arg(&root))?;
    }
    Ok(binary)
}
