//! A lock between processes: flock on a file that holds the holder's process id, released by the kernel when it dies.
//! Refuses to wait for longer than the caller says, and at all unless it does.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use base_wait::Backoff;
use tokio::time::Instant;

use crate::FileError;

/// A held lock; dropping it releases it. The file stays: removing it would let two holders in.
#[derive(Debug)]
pub struct FileLock {
    _file: File,
}

impl FileLock {
    /// Takes the lock, creating the file (0600) if need be, or says at once who has it.
    pub fn acquire(path: &Path) -> Result<Self, FileError> {
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)
            .map_err(|error| FileError::io("open the lock", path, error))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(FileError::Locked { path: path.to_owned(), holder: read_holder(&mut file) });
            }
            Err(TryLockError::Error(error)) => return Err(FileError::io("lock", path, error)),
        }
        // Written over what is there, and shortened after that: on a full disk the space of an emptied file may be gone.
        let holder = format!("{}\n", std::process::id());
        file.write_all(holder.as_bytes())
            .and_then(|()| file.set_len(holder.len() as u64))
            .map_err(|error| FileError::io("write the lock", path, error))?;
        Ok(Self { _file: file })
    }

    /// The same for a lock that others hold only while they change something small: waits for them so long, and then says who
    /// has it. A lock that is held longer belongs to a frozen process.
    pub async fn acquire_within(path: &Path, patience: Duration) -> Result<Self, FileError> {
        let mut backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(20));
        let deadline = Instant::now() + patience;
        loop {
            match Self::acquire(path) {
                Err(FileError::Locked { .. }) if Instant::now() < deadline => {
                    tokio::time::sleep(backoff.next_delay()).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// The process id that holds the lock at `path`, if anybody does and wrote it down.
    pub fn holder(path: &Path) -> Result<Option<u32>, FileError> {
        let mut file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(FileError::io("open the lock", path, error)),
        };
        match file.try_lock_shared() {
            Ok(()) => Ok(None),
            Err(TryLockError::WouldBlock) => Ok(read_holder(&mut file)),
            Err(TryLockError::Error(error)) => Err(FileError::io("lock", path, error)),
        }
    }
}

fn read_holder(file: &mut File) -> Option<u32> {
    // A process id has at most ten digits; anything longer is not ours.
    let mut text = String::new();
    file.take(16).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}
