//! A small disk in the place of a member's volume, that can be filled and slowed down: ext4 on a loop device over a file in
//! memory. Refuses to be where others see it: it is mounted in a mount namespace of the run's own, and goes with it.

use std::fs::File;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use test_harness::{Disk, FullDisk, SlowDisk};

use crate::network::run;

/// Enough for etcd's log, its database and a copy of it, in bytes.
const SIZE: u64 = 400 << 20;
/// Of the file system in memory that holds it.
const HOLDER: &str = "size=410m,mode=0700";
const DATA: &str = "data";

/// It is unmounted when this is dropped.
pub(crate) struct SmallVolume {
    /// Holds the disk.
    holder: PathBuf,
    /// The whole file system, the data in a directory of it.
    root: PathBuf,
    data: PathBuf,
    disk: Disk,
}

impl SmallVolume {
    /// Covers `data`, empty; whoever has files open there keeps them.
    pub(crate) fn over(data: &Path, holder: PathBuf) -> Self {
        let nothing = None::<&str>;
        std::fs::create_dir_all(&holder).expect("a directory to mount it on");
        mount(Some("pilothouse-test"), &holder, Some("tmpfs"), MsFlags::empty(), Some(HOLDER))
            .expect("a file system in memory");
        let (disk, root) = (holder.join("disk"), holder.join("root"));
        File::create(&disk).and_then(|file| file.set_len(SIZE)).expect("a disk");
        std::fs::create_dir(&root).expect("a directory to mount it on");
        let text = |path: &Path| path.display().to_string();
        // Nothing reserved for root, who runs etcd here.
        run(&["mkfs.ext4", "-q", "-m", "0", &text(&disk)], "");
        // So made, the loop device goes with its last mount.
        run(&["mount", "-o", "loop", &text(&disk), &text(&root)], "");
        std::fs::create_dir(root.join(DATA)).expect("a directory for the data");
        mount(Some(&root.join(DATA)), data, nothing, MsFlags::MS_BIND, nothing).expect("a volume");
        let small = Self { disk: Disk::mounted_on(&root), holder, root, data: data.to_owned() };
        // A killed run may have left its slow disk's number behind.
        drop(small.slow(0));
        small
    }

    /// Where what is renamed away from the volume stays on its file system.
    pub(crate) fn graveyard(&self) -> PathBuf {
        self.root.join("lost")
    }

    /// Takes all space that is left.
    pub(crate) fn fill(&self) -> FullDisk {
        self.disk.fill()
    }

    /// Takes so many writes a second, and no more. A member writes about two for each commit.
    pub(crate) fn slow(&self, writes_a_second: u32) -> SlowDisk {
        // Whoever is started here is in the cgroup that this process is in.
        self.disk.slow(std::process::id(), writes_a_second).expect("blkio of cgroup v1")
    }
}

impl Drop for SmallVolume {
    fn drop(&mut self) {
        for mounted in [&self.data, &self.root, &self.holder] {
            // Processes that still run keep it until they end.
            let _gone = umount2(mounted, MntFlags::MNT_DETACH);
        }
    }
}
