//! Runs command blocks from the documentation as a tenant.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::hosted::{Tenant, helm_binary};
use crate::{component, repository_root};
use base_process::{ChildExit, Spawn, capture};

/// Allows for `cargo xtask release`, which takes longer than the waits in any other block.
const TIMEOUT: Duration = Duration::from_secs(900);

/// A temporary working directory with a link to `charts/`, and with `helm` and `kubectl` on the
/// PATH.
pub struct Shell {
    kubeconfig: PathBuf,
    environment: Vec<(&'static str, String)>,
    directory: tempfile::TempDir,
}

impl Shell {
    /// Creates the directory. Commands run with the kubeconfig of `tenant`.
    pub fn new(tenant: &Tenant) -> Self {
        let directory = tempfile::tempdir().unwrap();
        for (name, target) in [
            ("kubectl", component("kubectl")),
            ("helm", helm_binary()),
            ("charts", repository_root().join("charts")),
        ] {
            symlink(std::path::absolute(target).unwrap(), directory.path().join(name)).unwrap();
        }
        Self { kubeconfig: tenant.kubeconfig().to_owned(), environment: Vec::new(), directory }
    }

    /// Adds variables, which take precedence over those of [`Self::run`].
    #[must_use]
    pub fn with_environment(self, environment: Vec<(&'static str, String)>) -> Self {
        Self { environment, ..self }
    }

    /// The working directory.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Like [`run_in`], in this directory and as the tenant.
    pub async fn run(&self, interpreter: &[&str], commands: &str) -> String {
        let directory = self.directory().display().to_string();
        let own = [
            ("PATH", format!("{directory}:{}", std::env::var("PATH").unwrap())),
            ("HOME", directory),
            ("KUBECONFIG", self.kubeconfig.display().to_string()),
        ];
        run_in(self.directory(), &[&own[..], &self.environment].concat(), interpreter, commands).await
    }
}

/// Runs `commands` with `interpreter`, such as `["sh", "-e"]`. Returns stdout and stderr, or panics
/// with them if the commands fail.
pub async fn run_in(
    directory: &Path,
    environment: &[(&str, String)],
    interpreter: &[&str],
    commands: &str,
) -> String {
    let spawn = Spawn::new("/usr/bin/env")
        .arguments([interpreter, &["-c", commands]].concat())
        .working_directory(directory)
        .allow_any_thread();
    let spawn = environment.iter().fold(spawn, |spawn, (name, value)| spawn.environment(name, value));
    let captured = capture(&spawn, TIMEOUT).await.expect("the commands exit before the timeout");
    let output = String::from_utf8_lossy_owned([captured.stdout, captured.stderr].concat());
    assert_eq!(captured.exit, ChildExit::Exited(0), "{commands}\n{output}");
    output
}
