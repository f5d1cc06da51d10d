//! Creates and removes the cgroups of the nodes' Pods, all below one group named after the cluster.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::error::{ClusterError, Result};

const ROOT: &str = "/sys/fs/cgroup";
/// A process leaves its cgroup shortly after it exits.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The CPU weight of all Pods together, in threads: three nodes with two CPUs each. With the
/// default weight of one, Pods stalled for 15 s while kubelet and containerd drained a node.
const WEIGHT: u32 = 6;

/// `/pilothouse-NAME/node-N`, as kubelet's `cgroupRoot`.
pub(crate) fn of_node(cluster: &str, node: &str) -> String {
    format!("/{}/{node}", of_cluster(cluster))
}

pub(crate) fn of_cluster(cluster: &str) -> String {
    format!("pilothouse-{cluster}")
}

/// Creates the group in every hierarchy.
pub(crate) fn make(group: &str) -> Result<()> {
    for hierarchy in hierarchies()? {
        let mut path = hierarchy.clone();
        for part in group.trim_matches('/').split('/') {
            let parent = path.clone();
            path.push(part);
            match fs::create_dir(&path) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                    return Err(ClusterError::path("create", path)(error));
                }
                _ => {}
            }
            inherit_controllers(&parent, &path)?;
        }
    }
    Ok(())
}

/// Sets the CPU weight of the cluster's existing group.
pub(crate) fn set_cpu_weight(cluster: &str) -> Result<()> {
    let (name, per_thread) = if is_cgroup_v2() { ("cpu.weight", 100) } else { ("cpu.shares", 1024) };
    let files = hierarchies()?.into_iter().map(|hierarchy| hierarchy.join(of_cluster(cluster)).join(name));
    let weight = (WEIGHT * per_thread).to_string();
    files.filter(|file| file.is_file()).try_for_each(|file| put(&file, weight.as_bytes()))
}

/// Makes a new group usable. In v1, a cpuset needs CPUs before it accepts processes. In v2, the
/// parent must enable each controller for its children.
fn inherit_controllers(parent: &Path, child: &Path) -> Result<()> {
    for file in ["cpuset.cpus", "cpuset.mems"] {
        let (from, to) = (parent.join(file), child.join(file));
        if from.is_file() && fs::read_to_string(&to).is_ok_and(|value| value.trim().is_empty()) {
            let value = fs::read(&from).map_err(ClusterError::path("read", &from))?;
            // In v2, an empty value inherits the parent's.
            if !is_cgroup_v2() {
                put(&to, &value)?;
            }
        }
    }
    let control = parent.join("cgroup.subtree_control");
    if is_cgroup_v2() && control.is_file() {
        let offered = parent.join("cgroup.controllers");
        let offered = fs::read_to_string(&offered).map_err(ClusterError::path("read", &offered))?;
        for controller in offered.split_whitespace() {
            put(&control, format!("+{controller}").as_bytes())?;
        }
    }
    Ok(())
}

fn put(file: &Path, value: &[u8]) -> Result<()> {
    use std::io::Write as _;
    fs::OpenOptions::new()
        .write(true)
        .open(file)
        .and_then(|mut open| open.write_all(value))
        .map_err(ClusterError::path("write", file))
}

/// Removes the group and its descendants as soon as they have no processes.
pub(crate) async fn remove(group: &str) -> Result<()> {
    let group = group.trim_matches('/');
    let deadline = tokio::time::Instant::now() + REMOVAL_TIMEOUT;
    for hierarchy in hierarchies()? {
        let path = hierarchy.join(group);
        while let Err(error) = remove_tree(&path) {
            if tokio::time::Instant::now() >= deadline {
                return Err(ClusterError::path("remove", path)(error));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}

fn remove_tree(path: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_tree(&entry.path())?;
        }
    }
    match fs::remove_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Whether the host uses cgroup v2.
pub fn is_cgroup_v2() -> bool {
    Path::new(ROOT).join("cgroup.controllers").is_file()
}

/// The v2 hierarchy, or each v1 hierarchy. Symbolic links such as `cpu,cpuacct` are skipped.
fn hierarchies() -> Result<Vec<PathBuf>> {
    if is_cgroup_v2() {
        return Ok(vec![PathBuf::from(ROOT)]);
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(ROOT).map_err(ClusterError::path("read", ROOT))? {
        let entry = entry.map_err(ClusterError::path("read", ROOT))?;
        let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
        if is_directory && entry.path().join("cgroup.procs").is_file() {
            found.push(entry.path());
        }
    }
    Ok(found)
}
