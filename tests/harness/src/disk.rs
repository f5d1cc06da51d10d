//! Fills or throttles a dedicated test disk until a guard is dropped. Also deletes directories in use.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::linux::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::stat::{major, minor};

/// Bytes allocated at a time. When less is left, the kernel allocates the rest before it fails.
const CHUNK: i64 = 1 << 20;
const HIERARCHY: &str = "/sys/fs/cgroup/blkio";
/// Limits write IOPS per device. In cgroup v1, the limit does not apply to child cgroups.
const THROTTLE: &str = "blkio.throttle.write_iops_device";

/// A dedicated disk for fault injection.
pub struct Disk {
    root: PathBuf,
    /// MAJOR:MINOR.
    device: String,
}

/// Keeps a disk full.
#[must_use = "the space is freed when this is dropped"]
pub struct FullDisk(PathBuf);

/// Keeps a disk throttled.
#[must_use = "the throttle is removed when this is dropped"]
pub struct SlowDisk {
    throttle: PathBuf,
    device: String,
}

impl Disk {
    /// The disk that is mounted on `root`. Panics if `root` is not a mount point.
    #[must_use]
    pub fn mounted_on(root: &Path) -> Self {
        let device = |path: &Path| std::fs::metadata(path).expect("the path exists").st_dev();
        let (own, around) = (device(root), device(&root.join("..")));
        assert_ne!(own, around, "{} is not on a dedicated disk", root.display());
        Self { root: root.to_owned(), device: format!("{}:{}", major(own), minor(own)) }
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

    /// Limits the write IOPS of the cgroup that contains `process`. Zero means unlimited.
    /// Fails if the process has exited or if the machine has no cgroup v1.
    pub fn slow(&self, process: u32, write_iops: u32) -> io::Result<SlowDisk> {
        let group = cgroup_of(process).ok_or(io::ErrorKind::NotFound)?;
        let throttle = Path::new(HIERARCHY).join(group).join(THROTTLE);
        let slow = SlowDisk { throttle, device: self.device.clone() };
        slow.set(write_iops)?;
        Ok(slow)
    }
}

/// The process's cgroup, relative to [`HIERARCHY`]. `None` without cgroup v1 or after it exited.
fn cgroup_of(process: u32) -> Option<String> {
    let groups = std::fs::read_to_string(format!("/proc/{process}/cgroup")).ok()?;
    let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, path) = lines.find(|(names, _)| names.split(',').any(|name| name == "blkio"))?;
    Some(path.trim_start_matches('/').to_owned())
}

impl SlowDisk {
    fn set(&self, write_iops: u32) -> io::Result<()> {
        let mut throttle = File::options().write(true).open(&self.throttle)?;
        throttle.write_all(format!("{} {write_iops}", self.device).as_bytes())
    }
}

impl Drop for FullDisk {
    fn drop(&mut self) {
        // A panic during unwinding would abort the run before it cleans up.
        let _gone = std::fs::remove_file(&self.0);
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // The cgroup may already be gone.
        let _gone = self.set(0);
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
