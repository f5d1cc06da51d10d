//! Runs Helm with a tenant's kubeconfig.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base_process::{ChildExit, Spawn, capture};
use tokio::time::Instant;

/// Returns the path of the chart under test.
#[must_use]
pub fn chart() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../charts/hosted-control-plane")
}

/// The result of a Helm command.
#[derive(Debug)]
pub struct HelmOutput {
    /// Whether it exited with code 0.
    pub succeeded: bool,
    /// Its standard output.
    pub output: String,
    /// Its standard error.
    pub errors: String,
    /// How long it ran.
    pub took: Duration,
}

impl HelmOutput {
    /// Returns the standard error if the command failed.
    pub(crate) fn into_result(self) -> Result<(), String> {
        if self.succeeded { Ok(()) } else { Err(self.errors) }
    }
}

/// A Helm binary with a kubeconfig.
pub struct Helm {
    binary: PathBuf,
    kubeconfig: PathBuf,
    directory: tempfile::TempDir,
}

impl Helm {
    /// Creates a runner with its own cache and configuration directory.
    #[must_use]
    pub fn new(binary: impl Into<PathBuf>, kubeconfig: &Path) -> Self {
        Self {
            binary: binary.into(),
            kubeconfig: kubeconfig.to_owned(),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    /// Runs Helm. Panics if it takes longer than `timeout`.
    pub async fn run(&self, arguments: &[impl AsRef<str>], timeout: Duration) -> HelmOutput {
        let started = Instant::now();
        let mut spawn =
            Spawn::new(self.binary.clone()).arguments(arguments.iter().map(AsRef::as_ref)).allow_any_thread();
        for (name, value) in [
            ("KUBECONFIG", self.kubeconfig.as_path()),
            ("HELM_CACHE_HOME", self.directory.path()),
            ("HELM_CONFIG_HOME", self.directory.path()),
            ("HELM_DATA_HOME", self.directory.path()),
        ] {
            spawn = spawn.environment(name, value);
        }
        let captured = capture(&spawn, timeout).await.expect("helm exits before the timeout");
        HelmOutput {
            succeeded: captured.exit == ChildExit::Exited(0),
            output: String::from_utf8_lossy_owned(captured.stdout),
            errors: String::from_utf8_lossy_owned(captured.stderr),
            took: started.elapsed(),
        }
    }

    /// Runs Helm. Panics with its output if it fails.
    pub async fn succeeds(&self, arguments: &[impl AsRef<str>], timeout: Duration) -> HelmOutput {
        let result = self.run(arguments, timeout).await;
        let line: Vec<&str> = arguments.iter().map(AsRef::as_ref).collect();
        assert!(result.succeeded, "helm {}: {}{}", line.join(" "), result.output, result.errors);
        result
    }
}
