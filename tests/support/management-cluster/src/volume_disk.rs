//! A disk that a node has for its volumes alone: ext4 on a loop device over a file of its machine.
//! Refuses to be mounted on the host: only machines see it, and it goes with the last of them, a killed run's too.

use std::fs::File;
use std::path::Path;

use crate::command::Line;
use crate::error::{ClusterError, Result};
use crate::layout::volumes_inside;
use crate::machine::Machine;

/// As fast as the host's memory: a node that dies does not lose what the kernel has yet to write.
const MOUNTED: &str = "loop,nobarrier";

/// Makes it, of so many bytes, with the volumes that there are, and shows it to the wire, from where they are emptied. Nothing
/// happens when it is there.
pub(crate) async fn make(node: &Machine, wire: &Machine, size: u64) -> Result<()> {
    let (disk, volumes) = (node.layout.volume_disk(), node.layout.volumes());
    if disk.exists() {
        return Ok(());
    }
    File::create(&disk).and_then(|file| file.set_len(size)).map_err(ClusterError::path("make", &disk))?;
    // Nothing reserved for root: etcd is somebody else.
    let arguments = ["-q", "-m", "0", "-d"];
    Line::system("mkfs.ext4")?.arguments(arguments).arguments([&volumes, &disk]).run().await?;
    mount(wire, &disk, &volumes).await
}

/// Shows it to its node, each time that this was started.
pub(crate) async fn show(node: &Machine) -> Result<()> {
    mount(node, &node.layout.volume_disk(), &volumes_inside()).await
}

/// Whoever comes second gets the same loop device, and so the same file system.
async fn mount(machine: &Machine, disk: &Path, volumes: &Path) -> Result<()> {
    machine.execute("mount", [Path::new("-o"), Path::new(MOUNTED), disk, volumes]).await.map(drop)
}
