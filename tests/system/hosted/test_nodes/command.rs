//! Runs `cargo xtask management-cluster` as a user would, for the test's own cluster.

use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const NAME: &str = "own-test";

/// The name is fixed, so that the next run finds and removes the cluster of a killed run.
pub(crate) fn directory() -> PathBuf {
    std::env::temp_dir().join("pilothouse-management-test")
}

/// Runs the command. Returns stdout on success and stderr on failure.
pub(crate) fn xtask(words: &[&str]) -> Result<String, String> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.current_dir(checkout()).args(["xtask", "management-cluster"]).args(words);
    command.arg(format!("--name={NAME}")).arg(format!("--state-dir={}", directory().display()));
    for (name, _) in std::env::vars_os() {
        // Remove the variables that xtask and cargo set for tests, which a user would not have.
        let name = name.to_string_lossy();
        if name.starts_with("PILOTHOUSE_")
            || name.starts_with("CARGO_PKG_")
            || name.starts_with("CARGO_MANIFEST_")
        {
            command.env_remove(&*name);
        }
    }
    let output = command.output().unwrap();
    let text = if output.status.success() { output.stdout } else { output.stderr };
    let text = String::from_utf8(text).unwrap();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// A cluster that is removed on drop.
pub(crate) struct TestCluster {
    /// The output of `up`.
    pub(crate) text: String,
}

impl TestCluster {
    pub(crate) fn up(flags: &[&str]) -> Self {
        // Create the guard first, so that a failed `up` is cleaned up too.
        let mut started = Self { text: String::new() };
        started.text = xtask(&[&["up"], flags].concat()).unwrap();
        started
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        let _left_to_the_next_run = xtask(&["down"]);
    }
}

/// The image archives, relative to the repository root where possible, like the shell's expansion
/// of `target/images/*.tar`.
pub(crate) fn images() -> Vec<String> {
    let directory = std::env::var_os("PILOTHOUSE_IMAGES").map(PathBuf::from);
    let directory = directory.unwrap_or_else(|| panic!("PILOTHOUSE_IMAGES is not set; use cargo xtask test"));
    let archives = std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
    let archives = archives.filter(|path| path.extension().is_some_and(|extension| extension == "tar"));
    let from_root = |path: PathBuf| match path.strip_prefix(checkout()) {
        Ok(path) => path.display().to_string(),
        Err(_) => path.display().to_string(),
    };
    archives.map(from_root).collect()
}

fn checkout() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap()
}
