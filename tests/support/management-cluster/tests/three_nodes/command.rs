//! `cargo xtask management-cluster …` as people type it, for one cluster with a name and a directory of this test.
//! Refuses to leave that cluster behind.

use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const NAME: &str = "own-test";

/// A directory of a fixed name, so that a killed run's cluster is found and removed by the next one.
pub(crate) fn directory() -> PathBuf {
    std::env::temp_dir().join("pilothouse-management-test")
}

/// What the command writes to standard output, or to standard error if it fails.
pub(crate) fn told(words: &[&str]) -> Result<String, String> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.current_dir(checkout()).args(["xtask", "management-cluster"]).args(words);
    command.arg(format!("--name={NAME}")).arg(format!("--state-dir={}", directory().display()));
    for (name, _) in std::env::vars_os() {
        // People have none of what tests are told, and no package that is being tested.
        let name = name.to_string_lossy();
        if name.starts_with("PILOTHOUSE_")
            || name.starts_with("CARGO_PKG_")
            || name.starts_with("CARGO_MANIFEST_")
        {
            command.env_remove(&*name);
        }
    }
    let output = command.output().unwrap();
    let said = if output.status.success() { output.stdout } else { output.stderr };
    let said = String::from_utf8(said).unwrap();
    if output.status.success() { Ok(said) } else { Err(said) }
}

/// A cluster that is taken down when this is dropped, if it is not down by then.
pub(crate) struct Brought {
    /// What `up` told.
    pub(crate) said: String,
}

impl Brought {
    pub(crate) fn up(flags: &[&str]) -> Self {
        // Made before: one that fails half way is taken down as well.
        let mut brought = Self { said: String::new() };
        brought.said = told(&[&["up"], flags].concat()).unwrap();
        brought
    }
}

impl Drop for Brought {
    fn drop(&mut self) {
        let _left_to_the_next_run = told(&["down"]);
    }
}

/// Our archives, by their paths from the root of the checkout where they are below it, as a shell makes them of
/// `target/images/*.tar`.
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
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").canonicalize().unwrap()
}
