//! A lock that lets only one replica at a time restart its child to load a change.
//!
//! A replica holds the lock until its child is ready again. This module implements the lock with a
//! file. In a management cluster, the supervisor runtime implements it with a Lease.

use std::future::Future;
use std::path::PathBuf;
use std::time::Duration;

use base_fs::{FileError, FileLock};
use base_wait::{CheckResult, Condition, Pace, Progress, wait_for};

/// Changes that arrive within this period cause a single restart.
const DEBOUNCE: Duration = Duration::from_secs(2);
/// Longest wait for the lock file. Without it, a hung replica would keep all other replicas from
/// loading new certificates.
const FILE_LOCK_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// A restart lock was not acquired.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// The replica with this name holds the lock.
    #[error("{0} is restarting its child")]
    Held(String),
    /// The lock file cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// The lock was not acquired for this reason, and no holder is known.
    #[error("{0}")]
    Unavailable(String),
}

/// A lock that serializes restarts across the replicas of a component.
pub trait RestartLock {
    /// Held from before the child's SIGTERM until the child is ready again. Dropping the guard
    /// releases the lock, immediately or after a delay.
    type Guard;

    /// Names the lock file or Lease for status messages.
    fn describe(&self) -> String;

    /// How long a replica waits before it restarts without the lock. `None` waits forever.
    fn timeout(&self) -> Option<Duration>;

    /// Acquires the lock if it is free.
    fn try_acquire(&mut self) -> impl Future<Output = Result<Self::Guard, LockError>>;
}

/// Waits 2 s for further changes, then acquires the lock.
///
/// Returns `None` after [`RestartLock::timeout`], and the caller then restarts without the lock.
/// Dropping the future cancels the wait.
pub async fn acquire_restart_lock<T: RestartLock>(lock: &mut T, progress: &dyn Progress) -> Option<T::Guard> {
    tokio::time::sleep(DEBOUNCE).await;

    let timeout = lock.timeout();
    let name = lock.describe();
    let mut condition = LockAcquired { lock };
    let pace =
        Pace { first: Duration::from_millis(200), longest: Duration::from_millis(500), ..Pace::default() };
    let waiting = wait_for(&mut condition, pace.during_rollout(), progress);

    let Some(timeout) = timeout else { return Some(waiting.await) };
    match tokio::time::timeout(timeout, waiting).await {
        Ok(guard) => Some(guard),
        Err(_elapsed) => {
            tracing::warn!(lock = name, "timed out waiting for the restart lock; restarting without it");
            None
        }
    }
}

/// A [`RestartLock`] backed by a lock file that all replicas on one machine share.
#[derive(Debug, Clone)]
pub struct FileRestartLock {
    lock_file: PathBuf,
}

impl FileRestartLock {
    /// Creates the lock without accessing the file.
    pub fn new(lock_file: PathBuf) -> Self {
        Self { lock_file }
    }
}

impl RestartLock for FileRestartLock {
    type Guard = FileLock;

    fn describe(&self) -> String {
        self.lock_file.display().to_string()
    }

    fn timeout(&self) -> Option<Duration> {
        Some(FILE_LOCK_TIMEOUT)
    }

    async fn try_acquire(&mut self) -> Result<FileLock, LockError> {
        if let Some(directory) = self.lock_file.parent() {
            base_fs::create_private_directory(directory)?;
        }
        match FileLock::acquire(&self.lock_file) {
            Ok(lock) => Ok(lock),
            Err(FileError::Locked { holder: Some(pid), .. }) => {
                Err(LockError::Held(format!("process {pid}")))
            }
            Err(error) => Err(error.into()),
        }
    }
}

struct LockAcquired<'a, T> {
    lock: &'a mut T,
}

impl<T: RestartLock> Condition for LockAcquired<'_, T> {
    type Output = T::Guard;

    fn awaits(&self) -> String {
        format!("the restart lock {}", self.lock.describe())
    }

    async fn check(&mut self) -> CheckResult<T::Guard> {
        match self.lock.try_acquire().await {
            Ok(guard) => CheckResult::Met(guard),
            Err(error) => CheckResult::NotYet(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use base_wait::Silent;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_one_replica_holds_the_lock() {
        let root = tempfile::tempdir().unwrap();
        let (mut first_lock, mut second_lock) = (lock(&root), lock(&root));
        let start = tokio::time::Instant::now();
        let first = acquire_restart_lock(&mut first_lock, &Silent).await.unwrap();
        assert_eq!(start.elapsed(), DEBOUNCE, "changes are debounced");

        let second = acquire_restart_lock(&mut second_lock, &Silent);
        tokio::pin!(second);
        let early = tokio::time::timeout(Duration::from_secs(60), &mut second).await;
        assert!(early.is_err(), "the first replica still holds the lock");

        drop(first);
        let second = tokio::time::timeout(Duration::from_secs(2), second).await.unwrap();
        assert!(second.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_a_hung_replica_times_out() {
        let root = tempfile::tempdir().unwrap();
        let _first = acquire_restart_lock(&mut lock(&root), &Silent).await;
        let start = tokio::time::Instant::now();
        assert!(acquire_restart_lock(&mut lock(&root), &Silent).await.is_none());
        assert!(start.elapsed() >= FILE_LOCK_TIMEOUT);
    }

    fn lock(root: &tempfile::TempDir) -> FileRestartLock {
        FileRestartLock::new(root.path().join("locks/restart.lock"))
    }
}
