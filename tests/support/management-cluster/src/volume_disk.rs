//! A dedicated disk for a node's volumes: ext4 on a loop device.
//!
//! It is only mounted inside machines, so it disappears with them, even after a killed run.

use std::fs::File;
use std::path::Path;

use crate::cgroups::is_cgroup_v2;
use crate::command::Command;
use crate::error::{ClusterError, Result};
use crate::layout::volumes_inside;
use crate::machine::Machine;

/// No barriers, for speed. A killed node loses no writes, because the host's kernel keeps running.
const MOUNTED: &str = "loop,nobarrier";

/// Arguments of tune2fs for a disk that a test slows down on cgroup v2.
///
/// The kernel there charges a file's writes to the group that first wrote it, so moving a process into a
/// throttled group has no effect. ext4 turns that off with `journal_data`. The journal itself is removed,
/// because a kernel thread would write it.
pub const WITHOUT_CGROUP_WRITEBACK: &[&str] = &["-O", "^has_journal", "-o", "journal_data"];

/// Creates a disk of `size` bytes with the existing volumes, and mounts it on the hub for the
/// recycler. Does nothing if the disk exists.
pub(crate) async fn make(node: &Machine, hub: &Machine, size: u64) -> Result<()> {
    let (disk, volumes) = (node.layout.volume_disk(), node.layout.volumes());
    if disk.exists() {
        return Ok(());
    }
    File::create(&disk).and_then(|file| file.set_len(size)).map_err(ClusterError::path("create", &disk))?;
    // Reserve no blocks for root, since etcd runs as another user.
    let arguments = ["-q", "-m", "0", "-d"];
    Command::system("mkfs.ext4")?.arguments(arguments).arguments([&volumes, &disk]).run().await?;
    if is_cgroup_v2() {
        Command::system("tune2fs")?.arguments(WITHOUT_CGROUP_WRITEBACK).arguments([&disk]).run().await?;
    }
    mount(hub, &disk, &volumes).await
}

/// Mounts the disk in its node. Needed after every boot.
pub(crate) async fn show(node: &Machine) -> Result<()> {
    mount(node, &node.layout.volume_disk(), &volumes_inside()).await
}

/// A second mount of the same file reuses the loop device, so both see the same file system.
async fn mount(machine: &Machine, disk: &Path, volumes: &Path) -> Result<()> {
    machine.execute("mount", [Path::new("-o"), Path::new(MOUNTED), disk, volumes]).await.map(drop)
}
