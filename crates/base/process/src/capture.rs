//! Runs a short-lived command with a timeout and captures its output.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;

use crate::{ChildExit, Spawn, SpawnError, WaitError};

/// The exit status and output of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Captured {
    /// The exit status.
    pub exit: ChildExit,
    /// The standard output, truncated to 1 MiB.
    pub stdout: Vec<u8>,
    /// The standard error, truncated to 1 MiB.
    pub stderr: Vec<u8>,
}

/// A command could not be run to completion.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum CaptureError {
    /// The command could not be started.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The exit status is unknown.
    #[error(transparent)]
    Wait(#[from] WaitError),
    /// The output could not be read.
    #[error("cannot read the output of {program}", program = program.display())]
    Read {
        program: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The command did not exit in time and was killed.
    #[error("{program} did not exit within {timeout:?}", program = program.display())]
    Timeout { program: PathBuf, timeout: Duration },
}

/// The bytes kept of each stream. `kube-apiserver --help` writes about 100 KiB.
const MAX_OUTPUT_BYTES: u64 = 1024 * 1024;

/// Runs `spawn` to completion and ignores its [`Output`](crate::Output) setting. The command is
/// killed when `timeout` expires or the future is dropped.
pub async fn capture(spawn: &Spawn, timeout: Duration) -> Result<Captured, CaptureError> {
    let read_error = |source| CaptureError::Read { program: spawn.program().to_owned(), source };
    let (mut stdout, stdout_end) = pipe().map_err(read_error)?;
    let (mut stderr, stderr_end) = pipe().map_err(read_error)?;
    let mut child = spawn.start_with(stdout_end, stderr_end)?;

    // Both pipes are read at once, because either one blocks the command when it is full.
    let mut stdout_bytes = Vec::new();
    let mut stderr_bytes = Vec::new();
    let run = async {
        tokio::try_join!(
            read_up_to_limit(&mut stdout, &mut stdout_bytes),
            read_up_to_limit(&mut stderr, &mut stderr_bytes)
        )
        .map_err(read_error)?;
        Ok::<_, CaptureError>(child.wait().await?)
    };

    let exit = tokio::time::timeout(timeout, run)
        .await
        .map_err(|_elapsed| CaptureError::Timeout { program: spawn.program().to_owned(), timeout })??;
    Ok(Captured { exit, stdout: stdout_bytes, stderr: stderr_bytes })
}

/// Returns the end from which the parent reads, and the end for the child.
fn pipe() -> io::Result<(Receiver, Stdio)> {
    let (reads, writes) = io::pipe()?;
    Ok((Receiver::from_owned_fd(reads.into())?, writes.into()))
}

async fn read_up_to_limit(stream: &mut Receiver, into: &mut Vec<u8>) -> io::Result<()> {
    AsyncReadExt::take(&mut *stream, MAX_OUTPUT_BYTES).read_to_end(into).await?;
    // Keep reading, so that a full pipe does not block the command.
    tokio::io::copy(stream, &mut tokio::io::sink()).await.map(drop)
}
