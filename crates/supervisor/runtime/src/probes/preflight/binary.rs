//! Runs an upstream binary with `--version`. Every upstream binary parses all its flags first, so
//! this validates them. A run takes 50 to 100 ms.

use std::cell::RefCell;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_fs::FileIdentity;
use base_names::environment;
use base_process::{CaptureError, ChildExit, Spawn, capture};
use base_wait::{CheckResult, Condition, Pace, Progress, wait_for};
use supervisor_flags::KubernetesVersion;

use super::BinaryError;
use super::stderr::{error_message, runtime_failure};

/// The result of a successful validation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Validated {
    /// The binary's version.
    pub version: KubernetesVersion,
    /// The argv for this version.
    pub argv: Vec<String>,
}

/// Timeout for one run of the binary. The first read of a 100 MB binary from a slow disk takes
/// several seconds.
const RUN_TIMEOUT: Duration = Duration::from_secs(30);

/// An upstream binary and its last successful validation.
#[derive(Debug)]
pub struct UpstreamBinary {
    program: PathBuf,
    accepted: RefCell<Option<Accepted>>,
}

/// A cached validation. `guess` is the argv that was rendered before the version was known.
#[derive(Debug)]
struct Accepted {
    file: FileIdentity,
    guess: Vec<String>,
    validated: Validated,
}

/// The result of running `<argv> --version`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionOutput {
    /// The binary accepted the flags and printed this version.
    Version(String),
    /// The binary rejected the flags with this message.
    Rejected(String),
}

impl UpstreamBinary {
    /// Returns the binary at `program`, without running it.
    pub fn new(program: PathBuf) -> Self {
        Self { program, accepted: RefCell::new(None) }
    }

    /// Returns the binary's path.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Runs `<argv> --version`. Timeouts and temporary system failures are retried. A binary that
    /// cannot be executed is an error.
    pub async fn run_version(
        &self,
        argv: &[String],
        progress: &dyn Progress,
    ) -> Result<VersionOutput, BinaryError> {
        let arguments: Vec<OsString> =
            argv.iter().map(OsString::from).chain([OsString::from("--version")]).collect();
        let pace = Pace { probe_timeout: RUN_TIMEOUT * 2, ..Pace::default() };
        wait_for(&mut VersionRun { program: &self.program, arguments: &arguments }, pace, progress).await
    }

    /// Returns the cached validation if the file and the `guess` are unchanged.
    pub(crate) fn cached(&self, guess: &[String]) -> Option<Validated> {
        let known = self.accepted.borrow();
        let accepted = known.as_ref()?;
        let same = accepted.guess == guess && FileIdentity::of(&self.program)? == accepted.file;
        same.then(|| accepted.validated.clone())
    }

    pub(crate) fn cache(&self, guess: Vec<String>, validated: Validated) {
        *self.accepted.borrow_mut() =
            FileIdentity::of(&self.program).map(|file| Accepted { file, guess, validated });
    }
}

struct VersionRun<'a> {
    program: &'a Path,
    arguments: &'a [OsString],
}

impl Condition for VersionRun<'_> {
    type Output = Result<VersionOutput, BinaryError>;

    fn awaits(&self) -> String {
        format!("{} --version to finish", self.program.display())
    }

    async fn check(&mut self) -> CheckResult<Self::Output> {
        let spawn = Spawn::new(self.program)
            .arguments(self.arguments)
            .withhold_environment(environment::PREFIX)
            // The process exits by itself. A parent-death signal would tie it to the main thread.
            .death_signal(None);
        let captured = match capture(&spawn, RUN_TIMEOUT).await {
            Ok(captured) => captured,
            Err(source) if is_permanent(&source) => {
                return CheckResult::Met(Err(BinaryError::Run { program: self.program.to_owned(), source }));
            }
            Err(temporary) => return CheckResult::NotYet(temporary.to_string()),
        };

        match captured.exit {
            ChildExit::Exited(0) => {
                let printed = String::from_utf8_lossy(&captured.stdout).trim().to_owned();
                CheckResult::Met(Ok(VersionOutput::Version(printed)))
            }
            ChildExit::Exited(_) => {
                let printed = String::from_utf8_lossy(&captured.stderr);
                match runtime_failure(&printed) {
                    Some(failure) => CheckResult::NotYet(failure.to_owned()),
                    None => CheckResult::Met(Ok(VersionOutput::Rejected(error_message(&printed)))),
                }
            }
            // A kill, for example by the OOM killer, says nothing about the flags.
            ChildExit::Signaled(number) => CheckResult::NotYet(format!("killed by signal {number}")),
        }
    }
}

fn is_permanent(error: &CaptureError) -> bool {
    matches!(error, CaptureError::Spawn(spawn) if spawn.is_permanent())
}
