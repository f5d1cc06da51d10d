//! Delays the flushes of etcd and its supervisor on one disk.
//!
//! The processes move through a ring of cgroups. Each group holds the writes that began in it, and
//! releases them a fixed time later, whatever their size. With a limit on IOPS, the time would depend
//! on the load, and one large commit could cause an election.
//!
//! The file system must be mounted with `nobarrier`, or a flush is delayed twice. On cgroup v2, it also
//! needs [`management_cluster::WITHOUT_CGROUP_WRITEBACK`], and the processes leave their container's group.

use std::collections::BTreeSet;
use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use management_cluster::is_cgroup_v2;
use tokio::time::Instant;

use crate::cgroup::{Cgroup, Controller, Origins};

/// The smallest limit that the kernel accepts, in bytes per second.
const HOLD: Option<u32> = Some(2);
const UNLIMITED: Option<u32> = None;
/// A group holds its writes for this many turns, and releases them during one more.
const TURNS: u32 = 5;

/// The major and minor number of a block device.
pub(crate) type Device = (u64, u64);

/// Keeps a disk slow.
#[must_use = "the disk is fast again when this is dropped"]
pub struct SlowDisk(Option<(Sender<()>, JoinHandle<()>)>);

impl SlowDisk {
    /// With this delay, etcd measures 300 to 400 ms per flush, and keeps its leader.
    pub const THROTTLED: Duration = Duration::from_millis(375);
    /// With this delay, no flush completes during a test.
    pub const HUNG: Duration = Duration::from_secs(3_600);

    /// Whether this process can throttle a disk on this machine.
    #[must_use]
    pub fn is_available() -> bool {
        Cgroup::new(Controller::Io).is_ok_and(|group| group.has(limit_file()))
    }

    pub(crate) fn new(device: Device, delay: Duration) -> Self {
        let group = |_| Cgroup::new(Controller::Io).expect("this fault needs root and the io controller");
        let groups = (0..=TURNS).map(group).collect();
        let mut gate = Gate { device, groups, origins: Origins::new() };
        gate.turn();
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let mut due = Instant::now() + delay / TURNS;
            while stopped.recv_timeout(due.duration_since(Instant::now())) == Err(RecvTimeoutError::Timeout) {
                due = Instant::now() + delay / TURNS;
                gate.turn();
            }
            gate.open();
        });
        Self(Some((stop, thread)))
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            let result = thread.join();
            assert!(result.is_ok() || std::thread::panicking(), "the disk fault ended early");
        }
    }
}

struct Gate {
    device: Device,
    /// The first group has the processes.
    groups: Vec<Cgroup>,
    origins: Origins,
}

impl Gate {
    fn turn(&mut self) {
        self.groups.rotate_right(1);
        let [next, previous, .., oldest] = self.groups.as_slice() else { unreachable!("too few groups") };
        self.limit(next, HOLD);
        let mut processes = users(self.device);
        processes.extend(previous.processes());
        for process in processes {
            let _exited = next.add(process, &mut self.origins);
        }
        self.limit(oldest, UNLIMITED);
    }

    fn open(self) {
        for group in &self.groups {
            self.limit(group, UNLIMITED);
            group.restore(&self.origins);
        }
    }

    fn limit(&self, group: &Cgroup, bytes_per_second: Option<u32>) {
        let (major, minor) = self.device;
        let limit = match (is_cgroup_v2(), bytes_per_second) {
            (true, Some(limit)) => format!("wbps={limit}"),
            (true, None) => "wbps=max".to_owned(),
            (false, limit) => limit.unwrap_or(0).to_string(),
        };
        group.set(limit_file(), format!("{major}:{minor} {limit}")).expect("the disk exists");
    }
}

fn limit_file() -> &'static str {
    if is_cgroup_v2() { "io.max" } else { "blkio.throttle.write_bps_device" }
}

/// Returns each etcd that has locked a database on the device, and its parent.
fn users((major, minor): Device) -> BTreeSet<u32> {
    let device = format!(" {major:02x}:{minor:02x}:");
    let with_parent = |lock: &str| -> Option<[u32; 2]> {
        let pid = lock.split_once(&device)?.0.rsplit(' ').next()?;
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let parent = stat.split_once(" (etcd) ")?.1.split(' ').nth(1)?;
        Some([pid.parse().ok()?, parent.parse().ok()?])
    };
    let locks = fs::read_to_string("/proc/locks").expect("the kernel lists its locks");
    locks.lines().filter_map(with_parent).flatten().filter(|pid| *pid > 1).collect()
}
