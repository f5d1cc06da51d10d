//! What a supervisor wants of its volume before anything else: that it answers, and that it is nobody else's. An earlier supervisor may
//! still be going, and a disk may hang: both are told by name. Refuses a thread for each look: they would all hang.

use base_fs::FileLock;
use base_telemetry::error_chain;
use base_wait::{Condition, Pace, Progress, Sighting, wait_for};
use tokio::task::JoinHandle;

use crate::volume::{VolumeError, VolumeFiles};

/// Waits until the volume is ours, for as long as the lock lives.
pub(crate) async fn take(files: &VolumeFiles, progress: &dyn Progress) -> FileLock {
    wait_for(&mut Ours { files, taking: None }, Pace::EAGER, progress).await
}

struct Ours<'a> {
    files: &'a VolumeFiles,
    /// Outlives a look that takes too long.
    taking: Option<JoinHandle<Result<FileLock, VolumeError>>>,
}

impl Condition for Ours<'_> {
    type Output = FileLock;

    fn awaits(&self) -> String {
        format!("the data volume {}", self.files.root.display())
    }

    async fn look(&mut self) -> Sighting<FileLock> {
        let files = self.files;
        let taking = self.taking.get_or_insert_with(|| {
            let files = files.clone();
            tokio::task::spawn_blocking(move || files.lock())
        });
        let taken = taking.await;
        self.taking = None;
        match taken {
            Ok(Ok(lock)) => Sighting::Holds(lock),
            Ok(Err(error)) => Sighting::NotYet(error_chain(&error)),
            Err(error) => Sighting::NotYet(error_chain(&error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Releases what it holds once somebody waits for it.
    struct Holder {
        lock: RefCell<Option<FileLock>>,
        told: RefCell<Vec<String>>,
    }

    impl Progress for Holder {
        fn waiting(&self, awaits: &str, last_seen: Option<&str>) {
            self.told.borrow_mut().push(format!("{awaits}: {}", last_seen.unwrap_or("-")));
            if last_seen.is_some() {
                self.lock.take();
            }
        }
    }

    #[tokio::test]
    async fn whoever_has_the_volume_is_named_until_it_is_ours() {
        let directory = tempfile::tempdir().unwrap();
        let files = VolumeFiles::new(directory.path().join("volume"));
        let holder = Holder { lock: RefCell::new(Some(files.lock().unwrap())), told: RefCell::default() };
        let lock = take(&files, &holder).await;
        let awaits = format!("the data volume {}", files.root.display());
        let locked = files.root.join("lock");
        let by_us = format!("{} is locked by process {}", locked.display(), std::process::id());
        assert_eq!(*holder.told.borrow(), [format!("{awaits}: -"), format!("{awaits}: {by_us}")]);
        files.lock().unwrap_err();
        drop(lock);
        files.lock().unwrap();
    }
}
