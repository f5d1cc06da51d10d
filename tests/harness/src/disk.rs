//! Fills or throttles a dedicated test disk until a guard is dropped. Also deletes directories in use.

use std::fs::File;
use std::io;
use std::os::linux::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::stat::{major, minor};

use crate::slow_disk::{Device, SlowDisk};

/// Bytes allocated at a time. When less is left, the kernel allocates the rest before it fails.
const CHUNK: i64 = 1 << 20;

/// A dedicated disk for fault injection.
pub struct Disk {
    root: PathBuf,
    device: Device,
}

/// Keeps a disk full.
#[must_use = "the space is freed when this is dropped"]
pub struct FullDisk(PathBuf);

impl Disk {
    /// The disk that is mounted on `root`. Panics if `root` is not a mount point.
    #[must_use]
    pub fn mounted_on(root: &Path) -> Self {
        let device = |path: &Path| std::fs::metadata(path).expect("the path exists").st_dev();
        let (own, around) = (device(root), device(&root.join("..")));
        assert_ne!(own, around, "{} is not on a dedicated disk", root.display());
        Self { root: root.to_owned(), device: (major(own), minor(own)) }
    }

    /// Allocates all free space.
    pub fn fill(&self) -> FullDisk {
        let full = FullDisk(self.root.join("ballast"));
        let file = File::create(&full.0).expect("creating the ballast file");
        let mut taken = 0;
        while fallocate(&file, FallocateFlags::empty(), taken, CHUNK).is_ok() {
            taken += CHUNK;
        }
        full
    }

    /// Delays each flush of etcd and its supervisor by 80 to 100% of `flush`.
    pub fn slow(&self, flush: Duration) -> SlowDisk {
        SlowDisk::new(self.device, flush)
    }
}

impl Drop for FullDisk {
    fn drop(&mut self) {
        // A panic during unwinding would abort the run before it cleans up.
        let _gone = std::fs::remove_file(&self.0);
    }
}

/// Deletes a directory, also while a process still creates files in it. For example, etcd's supervisor
/// stores the member's identity just after it becomes ready.
///
/// # Panics
/// If the directory is missing or cannot be deleted.
pub fn delete_directory(path: impl AsRef<Path>) {
    let path = path.as_ref();
    while let Err(error) = std::fs::remove_dir_all(path) {
        assert_eq!(error.kind(), io::ErrorKind::DirectoryNotEmpty, "{}: {error}", path.display());
    }
}
