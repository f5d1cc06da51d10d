//! Waits for disk space when writing the child's configuration files.

use base_wait::{CheckResult, Condition, Pace, Progress, wait_for};

/// Calls `write` until it succeeds or fails with an error that `disk_full` does not recognize.
pub async fn retry_while_disk_full<E: std::error::Error>(
    progress: &dyn Progress,
    mut write: impl FnMut() -> Result<(), E>,
    disk_full: impl Fn(&E) -> bool,
) -> Result<(), E> {
    // Try once first, so that the status does not show a wait in the usual case.
    match write() {
        Err(error) if disk_full(&error) => {
            wait_for(&mut Space { write, disk_full }, Pace::default(), progress).await
        }
        written => written,
    }
}

struct Space<W, F> {
    write: W,
    disk_full: F,
}

impl<E, W, F> Condition for Space<W, F>
where
    E: std::error::Error,
    W: FnMut() -> Result<(), E>,
    F: Fn(&E) -> bool,
{
    type Output = Result<(), E>;

    fn awaits(&self) -> String {
        "disk space for configuration files".to_owned()
    }

    async fn check(&mut self) -> CheckResult<Self::Output> {
        match (self.write)() {
            Err(error) if (self.disk_full)(&error) => {
                CheckResult::NotYet(base_telemetry::error_chain(&error))
            }
            written => CheckResult::Met(written),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::path::PathBuf;

    use base_fs::FileError;
    use base_wait::Silent;

    use super::*;

    fn full() -> FileError {
        FileError::DiskFull {
            action: "write",
            path: PathBuf::from("/run/pilothouse/kubeconfig"),
            source: ErrorKind::StorageFull.into(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_full_disk_is_retried() {
        let mut responses = vec![Ok(()), Err(full()), Err(full())];
        retry_while_disk_full(&Silent, || responses.pop().unwrap(), FileError::is_disk_full).await.unwrap();
        assert!(responses.is_empty());

        let other = || FileError::Io {
            action: "write",
            path: PathBuf::from("/run/pilothouse/kubeconfig"),
            source: ErrorKind::PermissionDenied.into(),
        };
        let mut responses = vec![Ok(()), Err(other()), Err(full())];
        retry_while_disk_full(&Silent, || responses.pop().unwrap(), FileError::is_disk_full)
            .await
            .unwrap_err();
        assert_eq!(responses.len(), 1);
    }
}
