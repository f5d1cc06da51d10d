//! A small volume for one etcd member that can be filled and throttled: ext4 on a loop device
//! backed by tmpfs. It is mounted only in the run's mount namespace.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use management_cluster::{WITHOUT_CGROUP_WRITEBACK, is_cgroup_v2};
use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::local::network_faults::run;
use crate::{Disk, FullDisk, SlowDisk};

/// Enough for etcd's log, its database and a copy of it, in bytes.
const SIZE: u64 = 400 << 20;
/// Mount options of the tmpfs that holds the disk image.
const HOLDER: &str = "size=410m,mode=0700";
const DATA: &str = "data";

/// The mounted volume. It is unmounted on drop.
pub struct SmallVolume {
    /// The mount point of the tmpfs.
    holder: PathBuf,
    /// The mount point of the whole ext4 file system. The data is in a subdirectory.
    root: PathBuf,
    data: PathBuf,
    disk: Disk,
}

impl SmallVolume {
    /// Mounts an empty volume over `data`, with its disk in `holder`. Files that are already open stay open.
    #[must_use]
    pub fn over(data: &Path, holder: PathBuf) -> Self {
        let nothing = None::<&str>;
        std::fs::create_dir_all(&holder).expect("a directory to mount it on");
        mount(Some("pilothouse-test"), &holder, Some("tmpfs"), MsFlags::empty(), Some(HOLDER))
            .expect("a file system in memory");
        let (disk, root) = (holder.join("disk"), holder.join("root"));
        File::create(&disk).and_then(|file| file.set_len(SIZE)).expect("a disk");
        std::fs::create_dir(&root).expect("a directory to mount it on");
        let text = |path: &Path| path.display().to_string();
        // Reserve no blocks for root, which runs etcd here.
        run(&["mkfs.ext4", "-q", "-m", "0", &text(&disk)], "");
        if is_cgroup_v2() {
            run(&[&["tune2fs"], WITHOUT_CGROUP_WRITEBACK, &[&text(&disk)]].concat(), "");
        }
        // With `-o loop`, the loop device is released with its last mount.
        run(&["mount", "-o", "loop,nobarrier", &text(&disk), &text(&root)], "");
        std::fs::create_dir(root.join(DATA)).expect("a directory for the data");
        mount(Some(&root.join(DATA)), data, nothing, MsFlags::MS_BIND, nothing).expect("a volume");
        Self { disk: Disk::mounted_on(&root), holder, root, data: data.to_owned() }
    }

    /// A directory on the same file system, into which data can be renamed.
    pub(crate) fn graveyard(&self) -> PathBuf {
        self.root.join("lost")
    }

    /// Allocates all free space.
    pub(crate) fn fill(&self) -> FullDisk {
        self.disk.fill()
    }

    /// See [`Disk::slow`].
    pub fn slow(&self, flush: Duration) -> SlowDisk {
        self.disk.slow(flush)
    }
}

impl Drop for SmallVolume {
    fn drop(&mut self) {
        for mounted in [&self.data, &self.root, &self.holder] {
            // A lazy unmount, since processes may still be running.
            let _gone = umount2(mounted, MntFlags::MNT_DETACH);
        }
    }
}
