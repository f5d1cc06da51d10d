//! `etcd-supervisor recover`. It writes a request to the volume of a running supervisor, prints the
//! response and waits for the result. Only the supervisor changes the data.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_fs::{FileError, FileLock, copy_private};
use etcd_planner::recovery::RecoveryRequest;
use tokio::time::{Instant, sleep};

use super::etcdutl::time_for_size;
use super::files::{Request, Response, Stage};
use crate::record::random_identifier;
use crate::volume::{DATABASE, VolumeError, VolumeFiles};

/// Timeout for the first response, to which a large database adds. The supervisor polls every second
/// and queries the members within seconds, but it may have to read its own database first.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout for the recovery itself, to which a large database adds.
const WORK_TIMEOUT: Duration = Duration::from_secs(1200);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The request was rejected, or the recovery failed.
const EXIT_FAILED: u8 = 1;

/// The arguments of `recover`.
#[derive(Debug, Clone)]
pub struct RecoverCommand {
    /// The volume of the member that becomes the new cluster.
    pub data_directory: PathBuf,
    /// The source of the data and the members to give up.
    pub request: RecoveryRequest,
    /// Where the snapshot comes from.
    pub snapshot: Option<Snapshot>,
    /// How many revisions to skip.
    pub bump_revision: u64,
    /// `false` only prints the plan.
    pub confirmed: bool,
}

/// Where a snapshot comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Snapshot {
    /// A file.
    File(PathBuf),
    /// Standard input, which is the only way to get a file into a Pod.
    StandardInput,
}

#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("cannot read the snapshot {}", path.display())]
    Snapshot {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(
        "{} is not the volume of an etcd-supervisor; pass the volume with --data-directory",
        path.display()
    )]
    NoVolume { path: PathBuf },
    #[error(
        "no etcd-supervisor is running on {}, or it is still waiting for its certificates \
         (see its log and /statusz); a recovery needs a running supervisor",
        path.display()
    )]
    NoSupervisor { path: PathBuf },
    #[error("the supervisor did not respond within {0:?}, and nothing was changed; see its log or /statusz")]
    NoResponse(Duration),
    #[error("the recovery is still running after {0:?}; follow it in the supervisor's log or /statusz")]
    NotDone(Duration),
    #[error("copying the snapshot was interrupted")]
    Interrupted(#[source] tokio::task::JoinError),
    #[error("cannot write to standard output")]
    Output(#[source] io::Error),
}

impl RecoverCommand {
    /// Runs the command. Returns exit code 0 if the plan is valid or was carried out, and 1
    /// otherwise.
    pub async fn execute(self) -> u8 {
        match self.run().await {
            Ok(code) => code,
            Err(error) => {
                base_telemetry::print_stderr(&format!(
                    "etcd-supervisor recover: {}",
                    base_telemetry::error_chain(&error)
                ));
                EXIT_FAILED
            }
        }
    }

    async fn run(self) -> Result<u8, CommandError> {
        let files = VolumeFiles::new(self.data_directory.clone());
        self.check_supervisor_runs(&files)?;

        let nonce = random_identifier();
        let mut cleanup = Cleanup { files: &files, nonce: &nonce, armed: true };
        if let Some(snapshot) = &self.snapshot {
            files.remove_stale_snapshots()?;
            copy_snapshot(snapshot.clone(), files.recovery_snapshot(&nonce)).await?;
        }

        let request = Request {
            nonce: nonce.clone(),
            options: self.request,
            bump_revision: self.bump_revision,
            confirmed: self.confirmed,
            staged: false,
            // Only a staged backup brings a highest revision of its own.
            highest_revision: 0,
        };
        files.write_recovery_request(&request)?;
        base_telemetry::print_stderr(
            "Waiting for the supervisor, which queries every member and may have to read its \
             database first.",
        );

        let source = if self.snapshot.is_some() {
            files.recovery_snapshot(&nonce)
        } else {
            files.data().join(DATABASE)
        };
        let for_size = time_for_size(&source).await;
        let response_timeout = RESPONSE_TIMEOUT + for_size;
        // After the restore, etcd reads the database once more.
        let work_timeout = WORK_TIMEOUT + 2 * for_size;

        let response = wait_for_response(&files, &nonce, response_timeout, |_| true).await?;
        let response = response.ok_or(CommandError::NoResponse(response_timeout))?;
        print(&response.text)?;
        match response.stage {
            Stage::Rejected => return Ok(EXIT_FAILED),
            Stage::Planned => {
                print("\nNothing was changed. Add --yes to carry out this plan.\n")?;
                return Ok(0);
            }
            Stage::InProgress | Stage::Installed | Stage::Serving => cleanup.armed = false,
        }

        print(
            "\nWaiting for the new cluster to serve. Interrupting this command does not stop the recovery.\n",
        )?;
        let is_final = |response: &Response| matches!(response.stage, Stage::Rejected | Stage::Serving);
        let response = wait_for_response(&files, &nonce, work_timeout, is_final).await?;
        let response = response.ok_or(CommandError::NotDone(work_timeout))?;
        if response.stage == Stage::Rejected {
            print(&response.text)?;
            return Ok(EXIT_FAILED);
        }

        print(&format!("Done: {}. The other members rejoin automatically.\n", response.text))?;
        Ok(0)
    }

    /// Checks that a supervisor runs on the volume. If so, it holds the lock.
    fn check_supervisor_runs(&self, files: &VolumeFiles) -> Result<(), CommandError> {
        let path = || self.data_directory.clone();
        let lock = files.lock_file();
        if !lock.exists() {
            return Err(CommandError::NoVolume { path: path() });
        }

        match FileLock::acquire(&lock) {
            Ok(_was_free) => Err(CommandError::NoSupervisor { path: path() }),
            Err(FileError::Locked { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Withdraws a request that the supervisor has not accepted, even if the command is interrupted.
struct Cleanup<'a> {
    files: &'a VolumeFiles,
    nonce: &'a str,
    /// Cleared once a response shows that the supervisor has accepted the request.
    armed: bool,
}

impl Cleanup<'_> {
    /// Whether the request is still on the volume. Another command may have replaced it.
    fn is_pending(&self) -> bool {
        matches!(self.files.recovery_request(), Ok(Some(request)) if request.nonce == self.nonce)
    }

    /// Whether the supervisor has accepted the request. It writes the checkpoint before it responds.
    fn is_accepted(&self) -> bool {
        matches!(self.files.recovery_checkpoint(), Ok(Some(checkpoint)) if checkpoint.nonce() == self.nonce)
    }
}

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        if !self.armed || self.is_accepted() {
            return;
        }

        // If this fails, the next recovery removes the files.
        if self.is_pending() {
            let _removed = self.files.remove_recovery_request();
        }
        let _removed = self.files.remove_recovery_snapshot(self.nonce);
    }
}

/// Copies on a separate thread, so that a signal can end the command while standard input blocks.
async fn copy_snapshot(from: Snapshot, to: PathBuf) -> Result<(), CommandError> {
    let copying = tokio::task::spawn_blocking(move || {
        copy_private(&to, &mut open_snapshot(&from)?)?;
        Ok(())
    });
    copying.await.unwrap_or_else(|error| Err(CommandError::Interrupted(error)))
}

fn open_snapshot(from: &Snapshot) -> Result<File, CommandError> {
    let (opened, path) = match from {
        Snapshot::StandardInput => (io::stdin().as_fd().try_clone_to_owned().map(File::from), Path::new("-")),
        Snapshot::File(path) => (File::open(path), path.as_path()),
    };
    opened.map_err(|source| CommandError::Snapshot { path: path.to_owned(), source })
}

/// Waits for a response to the request `nonce` that satisfies `accept`. Returns `None` after `timeout`.
async fn wait_for_response(
    files: &VolumeFiles,
    nonce: &str,
    timeout: Duration,
    accept: impl Fn(&Response) -> bool,
) -> Result<Option<Response>, CommandError> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        if let Some(response) = files.recovery_response()?
            && response.nonce == nonce
            && accept(&response)
        {
            return Ok(Some(response));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}

fn print(text: &str) -> Result<(), CommandError> {
    let mut output = io::stdout().lock();
    output.write_all(text.as_bytes()).and_then(|()| output.flush()).map_err(CommandError::Output)
}
