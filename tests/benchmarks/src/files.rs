//! Reads and writes the files in docs/benchmarks.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Returns the path of a page, a plot or a JSON file.
pub(crate) fn path(name: &str) -> PathBuf {
    test_harness::repository_root().join("docs/benchmarks").join(name)
}

/// Reads saved results. A missing file yields empty results. A file that cannot be parsed is an
/// error, so that the next run does not overwrite it.
pub(crate) fn read_json<T: DeserializeOwned + Default>(path: &Path) -> Result<T> {
    let text = match std::fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(T::default()),
        Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
    };
    serde_json::from_slice(&text).with_context(|| format!("cannot parse {}", path.display()))
}

pub(crate) fn write_json(path: &Path, results: &impl Serialize) -> Result<()> {
    let text = serde_json::to_string_pretty(results)? + "\n";
    Ok(base_fs::write_public(path, text.as_bytes())?)
}
