//! A disk that is full, or slow, for as long as somebody holds what tells of it.
//! Refuses one that others need: it is a file system of its own, made for that.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::linux::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::stat::{major, minor};

/// So much is taken at a time, in bytes; of what is less than that the kernel takes all before it says that there is no more.
const PIECE: i64 = 1 << 20;
const HIERARCHY: &str = "/sys/fs/cgroup/blkio";
/// How many writes a second a device takes of a cgroup. Version 1 counts each alone: a limit of the root's is none for Pods.
const THROTTLE: &str = "blkio.throttle.write_iops_device";

/// A disk to be hurt.
pub struct Disk {
    root: PathBuf,
    /// MAJOR:MINOR.
    device: String,
}

/// Space that is taken; it is free again when this is dropped.
#[must_use = "it is free again when this is dropped"]
pub struct FullDisk(PathBuf);

/// A slow disk; it is as fast as ever when this is dropped.
#[must_use = "it is as fast as ever when this is dropped"]
pub struct SlowDisk {
    limit: PathBuf,
    device: String,
}

impl Disk {
    /// The one whose file system is mounted on `root`.
    #[must_use]
    pub fn mounted_on(root: &Path) -> Self {
        let device = |path: &Path| std::fs::metadata(path).expect("it is there").st_dev();
        let (own, around) = (device(root), device(&root.join("..")));
        assert_ne!(own, around, "{} is on a disk that others need", root.display());
        Self { root: root.to_owned(), device: format!("{}:{}", major(own), minor(own)) }
    }

    /// Takes all space that is left.
    pub fn fill(&self) -> FullDisk {
        let full = FullDisk(self.root.join("ballast"));
        let file = File::create(&full.0).expect("a file can be made");
        let mut taken = 0;
        while fallocate(&file, FallocateFlags::empty(), taken, PIECE).is_ok() {
            taken += PIECE;
        }
        full
    }

    /// Takes so many writes a second, and no more, of a process and all that share its cgroup; 0 is without a limit. Fails if the
    /// process has ended, and without cgroup v1.
    pub fn slow(&self, process: u32, writes_a_second: u32) -> io::Result<SlowDisk> {
        let group = cgroup_of(process).ok_or(io::ErrorKind::NotFound)?;
        let limit = Path::new(HIERARCHY).join(group).join(THROTTLE);
        let slow = SlowDisk { limit, device: self.device.clone() };
        slow.set(writes_a_second)?;
        Ok(slow)
    }
}

/// Its path below [`HIERARCHY`]. None without cgroup v1, or if the process has ended.
fn cgroup_of(process: u32) -> Option<String> {
    let groups = std::fs::read_to_string(format!("/proc/{process}/cgroup")).ok()?;
    let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, path) = lines.find(|(names, _)| names.split(',').any(|name| name == "blkio"))?;
    Some(path.trim_start_matches('/').to_owned())
}

impl SlowDisk {
    fn set(&self, writes_a_second: u32) -> io::Result<()> {
        let mut limit = File::options().write(true).open(&self.limit)?;
        limit.write_all(format!("{} {writes_a_second}", self.device).as_bytes())
    }
}

impl Drop for FullDisk {
    fn drop(&mut self) {
        // A second panic would end the run before anything is cleaned up.
        let _gone = std::fs::remove_file(&self.0);
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // The cgroup may be gone, and its limits with it.
        let _as_it_was = self.set(0);
    }
}
