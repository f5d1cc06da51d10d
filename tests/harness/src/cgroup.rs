//! Temporary groups of cgroup v1, in which faults limit a process, and the CPU fault.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

const ROOT: &str = "/sys/fs/cgroup";
const PROCESSES: &str = "cgroup.procs";
const QUOTA: &str = "cpu.cfs_quota_us";
/// Removes the group `$1`, and with it its limits, when standard input closes.
const CLEANUP: &str = r#"read -r _
for _ in $(seq 50); do
    for pid in $(cat "$1/cgroup.procs"); do echo "$pid" >"$1/../cgroup.procs"; done
    rmdir "$1" && break
    sleep 0.1
done"#;

/// A group in the hierarchy of one controller. It is removed on drop.
pub(crate) struct Cgroup {
    controller: &'static str,
    path: PathBuf,
    /// A separate process, so that a killed test leaves no process waiting for its disk forever.
    cleanup: Child,
}

/// The groups from which processes were taken, by pid.
pub(crate) type Origins = BTreeMap<u32, PathBuf>;

impl Cgroup {
    /// Whether this machine has the controller in cgroup v1.
    pub(crate) fn is_available(controller: &str) -> bool {
        Path::new(ROOT).join(controller).join(PROCESSES).exists()
    }

    pub(crate) fn new(controller: &'static str) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("fault-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let path = Path::new(ROOT).join(controller).join(name);
        fs::create_dir(&path).expect("this fault needs root and cgroup v1");
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", CLEANUP, "cleanup"]).arg(&path).process_group(0);
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self { controller, path, cleanup: shell.spawn().expect("the shell starts") }
    }

    pub(crate) fn set(&self, file: &str, value: impl Display) -> io::Result<()> {
        write(&self.path.join(file), value)
    }

    pub(crate) fn processes(&self) -> Vec<u32> {
        let listed = fs::read_to_string(self.path.join(PROCESSES)).unwrap_or_default();
        listed.lines().filter_map(|pid| pid.parse().ok()).collect()
    }

    /// Moves a process and its future children here. Fails if it has exited.
    pub(crate) fn add(&self, process: u32, origins: &mut Origins) -> io::Result<()> {
        let groups = fs::read_to_string(format!("/proc/{process}/cgroup"))?;
        let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
        let own = lines.find(|(names, _)| names.split(',').any(|name| name == self.controller));
        let (_, group) = own.ok_or(io::ErrorKind::NotFound)?;
        origins.entry(process).or_insert_with(|| Path::new(ROOT).join(self.controller).join(group));
        self.set(PROCESSES, process)
    }

    /// Moves the processes back. Those that started here end up in the root group.
    pub(crate) fn restore(&self, origins: &Origins) {
        for process in self.processes() {
            let _gone = origins.get(&process).map(|group| write(&group.join(PROCESSES), process));
        }
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // This closes standard input first.
        let _status = self.cleanup.wait();
    }
}

fn write(file: &Path, value: impl Display) -> io::Result<()> {
    File::options().write(true).open(file)?.write_all(value.to_string().as_bytes())
}

/// Keeps processes short of CPU time with a CFS quota, as a container's CPU limit does.
#[must_use = "the limit is removed when this is dropped"]
pub struct CpuLimit {
    path: PathBuf,
    temporary: Option<(Cgroup, Origins)>,
}

impl CpuLimit {
    /// Limits one process, but not its supervisor or its replacement.
    pub fn on_process(process: u32, millicores: u32) -> Self {
        let (group, mut origins) = (Cgroup::new("cpu"), Origins::new());
        group.add(process, &mut origins).expect("the process runs");
        let limit = Self { path: group.path.clone(), temporary: Some((group, origins)) };
        limit.set(millicores);
        limit
    }

    /// Limits the sum of all Pods of the management cluster with this name.
    pub fn on_pods(cluster: &str, millicores: u32) -> Self {
        let limit = Self { path: format!("{ROOT}/cpu/pilothouse-{cluster}").into(), temporary: None };
        limit.set(millicores);
        limit
    }

    fn set(&self, millicores: u32) {
        // The kernel's smallest quota is 1 ms.
        let period = Duration::from_millis(if millicores < 10 { 1_000 } else { 100 });
        write(&self.path.join("cpu.cfs_period_us"), period.as_micros()).expect("cpu of cgroup v1");
        write(&self.path.join(QUOTA), (period * millicores / 1_000).as_micros())
            .expect("no container has a higher CPU limit");
    }
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        let _gone = write(&self.path.join(QUOTA), -1);
        if let Some((group, origins)) = &self.temporary {
            group.restore(origins);
        }
    }
}
