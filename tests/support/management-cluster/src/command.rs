//! Runs external programs. Errors include the command line and the end of its output.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_process::{ChildExit, Spawn, capture};

use crate::error::{ClusterError, Result};
use crate::options::{SYSTEM_PATH, find};

/// The output of a successful command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandOutput {
    /// Standard output.
    pub output: String,
    /// Standard error.
    pub stderr: String,
}

/// A program with its arguments.
#[derive(Debug, Clone)]
pub(crate) struct Command {
    program: PathBuf,
    arguments: Vec<std::ffi::OsString>,
    environment: Vec<(String, String)>,
    timeout: Duration,
}

impl Command {
    pub(crate) fn new(program: impl Into<PathBuf>) -> Self {
        Self {
            program: program.into(),
            arguments: Vec::new(),
            environment: Vec::new(),
            timeout: Duration::from_secs(60),
        }
    }

    /// A program that is installed on the host.
    pub(crate) fn system(program: &str) -> Result<Self> {
        Ok(Self::new(find(program)?))
    }

    pub(crate) fn arguments(mut self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.arguments.extend(arguments.into_iter().map(|argument| argument.as_ref().to_owned()));
        self
    }

    pub(crate) fn environment(mut self, name: &str, value: impl Into<String>) -> Self {
        self.environment.push((name.to_owned(), value.into()));
        self
    }

    pub(crate) fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Runs the program to completion. A nonzero exit status is an error.
    pub(crate) async fn run(self) -> Result<CommandOutput> {
        let mut spawn = Spawn::new(&self.program)
            .arguments(&self.arguments)
            .environment("PATH", SYSTEM_PATH)
            // capture() waits for the child, and kills it if the future is dropped.
            .allow_any_thread();
        for (name, value) in &self.environment {
            spawn = spawn.environment(name, value);
        }
        let captured = capture(&spawn, self.timeout)
            .await
            .map_err(|source| ClusterError::Command { line: self.text(), source })?;
        let output = String::from_utf8_lossy_owned(captured.stdout);
        let stderr = String::from_utf8_lossy_owned(captured.stderr);
        match captured.exit {
            ChildExit::Exited(0) => Ok(CommandOutput { output, stderr }),
            ending => Err(ClusterError::Failed {
                line: self.text(),
                ending: format!("{ending:?}"),
                text: tail(&format!("{output}{stderr}")),
            }),
        }
    }

    fn text(&self) -> String {
        let mut text = self.program.display().to_string();
        for argument in &self.arguments {
            text.push(' ');
            text.push_str(&argument.to_string_lossy());
        }
        text
    }
}

fn tail(text: &str) -> String {
    const LONGEST: usize = 2000;
    let text = text.trim();
    let from = text.len().saturating_sub(LONGEST);
    let from = (from..text.len()).find(|index| text.is_char_boundary(*index)).unwrap_or(text.len());
    text[from..].to_owned()
}

/// Runs the kubectl in the directory `components` with a kubeconfig.
pub async fn kubectl(
    components: &Path,
    kubeconfig: &Path,
    arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
) -> Result<CommandOutput> {
    Command::new(components.join("kubectl"))
        .arguments([OsStr::new("--kubeconfig"), kubeconfig.as_os_str()])
        .arguments(arguments)
        .timeout(Duration::from_secs(180))
        .run()
        .await
}
