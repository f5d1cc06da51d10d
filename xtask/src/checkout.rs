//! The locations of the checkout and of the cache directory.

use std::env;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// The root of the checkout.
pub(crate) fn root() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().unwrap_or(package)
}

/// The cache that all checkouts share: `PILOTHOUSE_CACHE`, or `pilothouse` in the user's cache.
pub(crate) fn cache_directory() -> Result<PathBuf> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let home = || variable("HOME").map(|home| home.join(".cache"));
    let directory = variable("PILOTHOUSE_CACHE")
        .or_else(|| variable("XDG_CACHE_HOME").or_else(home).map(|cache| cache.join("pilothouse")))
        .context("cannot find a cache directory: set PILOTHOUSE_CACHE, XDG_CACHE_HOME or HOME")?;
    std::path::absolute(&directory).with_context(|| format!("cannot resolve {}", directory.display()))
}
