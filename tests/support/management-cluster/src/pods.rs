//! Lists the processes of a Pod from the host, by the Pod's cgroup.

use std::fs;
use std::path::{Path, PathBuf};

use crate::cgroups;
use crate::error::{ClusterError, Result};

/// One process of a Pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerProcess {
    /// The host pid.
    pub pid: u32,
    /// The program's file name, which the kernel truncates to 15 bytes.
    pub command: String,
    /// The host pid of the parent.
    pub parent: u32,
}

/// All processes of a Pod on a node, except the pause process.
pub(crate) fn processes(cluster: &str, node: &str, pod_uid: &str) -> Result<Vec<ContainerProcess>> {
    let group = PathBuf::from("/sys/fs/cgroup");
    // Use the `pids` hierarchy in cgroup v1, and the only hierarchy in v2.
    let hierarchy = [group.join("pids"), group].into_iter().find(|path| path.join("cgroup.procs").is_file());
    let root = hierarchy.unwrap_or_default().join(cgroups::of_node(cluster, node).trim_start_matches('/'));
    let mut pids = Vec::new();
    collect(&root, &format!("pod{pod_uid}"), false, &mut pids).map_err(ClusterError::path("read", root))?;
    Ok(pids.into_iter().filter_map(describe).filter(|process| process.command != "pause").collect())
}

fn collect(directory: &Path, pod: &str, inside: bool, pids: &mut Vec<u32>) -> std::io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            let inside = inside || entry.file_name().to_string_lossy() == pod;
            collect(&entry.path(), pod, inside, pids)?;
        }
    }
    if inside {
        let text = fs::read_to_string(directory.join("cgroup.procs"))?;
        pids.extend(text.lines().filter_map(|line| line.parse::<u32>().ok()));
    }
    Ok(())
}

fn describe(pid: u32) -> Option<ContainerProcess> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let field = |name: &str| {
        status.lines().find_map(|line| line.strip_prefix(name)).map(|value| value.trim().to_owned())
    };
    Some(ContainerProcess { pid, command: field("Name:")?, parent: field("PPid:")?.parse().ok()? })
}
