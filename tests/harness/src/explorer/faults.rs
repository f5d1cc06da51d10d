//! Applies events to a running control plane. Signals go through process handles, so that a reused
//! pid is never hit.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use base_process::{ProcessHandle, Signal};
use pki_certificates::RotationTarget;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::explorer::clock::Clock;
use crate::explorer::event::{Event, Process};
use crate::explorer::network::NetworkFault;
use crate::explorer::operations::Operations;
use crate::explorer::plan::SMALL;
use crate::explorer::slow_network::PacketDelay;
use crate::explorer::small_volume::SmallVolume;
use crate::{Instance, LocalPlane, eventually, open_process};

/// How long a volume loss waits for all members to be ready.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// Allows for a process that is restarting.
const STATUS_TIMEOUT: Duration = Duration::from_secs(30);

/// The temporary faults in effect. Dropping this ends all of them.
#[derive(Default)]
pub(crate) struct ActiveFaults(JoinSet<()>);

impl ActiveFaults {
    /// Waits until all faults have ended.
    pub(crate) async fn finish(&mut self) {
        while self.0.join_next().await.is_some() {}
    }

    fn add(&mut self, fault: impl Send + 'static, lasts: Duration) {
        self.0.spawn(async move {
            sleep(lasts).await;
            drop(fault);
        });
    }
}

/// A frozen process. It resumes when this is dropped.
struct Stopped(ProcessHandle);

impl Drop for Stopped {
    fn drop(&mut self) {
        let _gone = self.0.signal(Signal::SIGCONT);
    }
}

/// The resources that events act on.
pub(crate) struct Targets {
    /// The peer port of each etcd member.
    pub(crate) peer_ports: BTreeMap<String, u16>,
    /// The client URL of each etcd member.
    pub(crate) client_urls: BTreeMap<String, String>,
    /// The volume of [`SMALL`].
    pub(crate) small: SmallVolume,
    /// The supervisors' clock, if the plan changes it.
    pub(crate) clock: Option<Clock>,
}

/// Applies one event. Returns the rotation that it started, if any.
pub(crate) async fn apply(
    plane: &mut LocalPlane,
    event: &Event,
    targets: &Targets,
    faults: &mut ActiveFaults,
    operations: &mut Operations,
) -> Option<RotationTarget> {
    let Targets { peer_ports, client_urls, small, clock } = targets;
    match event {
        Event::Kill(victims) => {
            let instances = instances(plane).await;
            let handles: Vec<ProcessHandle> =
                victims.iter().filter_map(|(name, process)| open(&instances, name, *process)).collect();
            for handle in handles {
                let _gone = handle.signal(Signal::SIGKILL);
            }
        }
        Event::Freeze { instance, process, lasts } => {
            let handle = open(&instances(plane).await, instance, *process)?;
            let _gone = handle.signal(Signal::SIGSTOP);
            faults.add(Stopped(handle), *lasts);
        }
        Event::Stop(instance) => {
            if let Some(handle) = open(&instances(plane).await, instance, Process::Supervisor) {
                let _gone = handle.signal(Signal::SIGTERM);
            }
        }
        Event::LoseVolume(member) => {
            faults.finish().await;
            operations.up_again(plane).await;
            let elsewhere = plane.state_directory().with_extension("lost");
            let graveyard = if member == SMALL { small.graveyard() } else { elsewhere };
            lose_volume(plane, member, |data| empty(data, &graveyard)).await;
        }
        Event::FillVolume { lasts, .. } => faults.add(small.fill(), *lasts),
        Event::SlowVolume { writes, lasts, .. } => faults.add(small.slow(*writes), *lasts),
        Event::Stall { instances: still, lasts } => {
            let running = instances(plane).await;
            for handle in still.iter().flat_map(|name| both(&running, name)) {
                let _gone = handle.signal(Signal::SIGSTOP);
                faults.add(Stopped(handle), *lasts);
            }
        }
        Event::CutOff { member, lasts } => {
            faults.add(NetworkFault::lossy(&[peer_ports[member]], 100), *lasts);
        }
        Event::Isolate { member, lasts } => {
            let running = instances(plane).await;
            let processes: Vec<u32> = both(&running, member).iter().map(ProcessHandle::pid).collect();
            let others = peer_ports.iter().filter(|(name, _)| *name != member);
            let others: Vec<u16> = others.map(|(_, port)| *port).collect();
            let directory = plane.state_directory().with_extension("cut");
            faults.add(NetworkFault::cut(&processes, peer_ports[member], &others, &directory), *lasts);
        }
        Event::Loss { percent, lasts } => {
            let ports: Vec<u16> = peer_ports.values().copied().collect();
            faults.add(NetworkFault::lossy(&ports, *percent), *lasts);
        }
        Event::Delay { packet, lasts } => {
            faults.add(PacketDelay::new(peer_ports.values().copied(), *packet), *lasts);
        }
        Event::ClockAhead { ahead, lasts } => {
            let clock = clock.as_ref().expect("a plan with clock events has a clock");
            faults.add(clock.ahead(*ahead), *lasts);
        }
        Event::Rotate(what) => {
            let (code, output, error) = plane.command(&["rotate", subcommand(*what)]).await;
            println!("  {code}: {}", [output, error].concat().trim());
            return (code == 0).then_some(*what);
        }
        Event::RollApiServers => operations.roll(),
        Event::DownAndUp => operations.down(),
        Event::Defragment(member) => operations.defragment(member, &client_urls[member]),
        Event::Snapshot(member) => operations.snapshot(member, &client_urls[member]),
    }
    None
}

/// The running processes of an instance.
fn both(instances: &[Instance], name: &str) -> Vec<ProcessHandle> {
    let open = |process| open(instances, name, process);
    [Process::Supervisor, Process::Child].into_iter().filter_map(open).collect()
}

fn subcommand(what: RotationTarget) -> &'static str {
    match what {
        RotationTarget::ServiceAccount => "service-account-key",
        RotationTarget::Encryption => "encryption-key",
        RotationTarget::CertificateAuthorities => "certificate-authorities",
    }
}

/// Replaces the volume of [`SMALL`] with a small, empty one and waits for the member to rejoin.
pub(crate) async fn small_volume(plane: &LocalPlane) -> SmallVolume {
    let root = plane.state_directory().with_extension("small");
    let mut small = None;
    lose_volume(plane, SMALL, |data| small = Some(SmallVolume::over(data, root.clone()))).await;
    plane.until_ready(RECOVERY_TIMEOUT).await;
    small.expect("the volume was replaced")
}

/// Kills a member's processes and calls `lose` on its data directory, as when a node is lost.
async fn lose_volume(plane: &LocalPlane, member: &str, lose: impl FnOnce(&Path)) {
    let is_etcd = |instance: &&Instance| instance.component == "etcd";
    let all = |instances: &[Instance]| instances.iter().filter(is_etcd).all(|instance| instance.ready);
    let instances = plane.until("all etcd members are ready", RECOVERY_TIMEOUT, all).await;
    let data = instances.iter().find(|instance| instance.name == *member);
    let data =
        data.and_then(|instance| instance.data_directory.clone()).expect("the status has the data directory");
    for handle in both(&instances, member) {
        let _gone = handle.signal(Signal::SIGKILL);
        handle.exited().await.expect("its end can be waited for");
    }
    lose(&data);
}

/// Empties a directory by renaming its entries first, since deleting takes longer than a restart.
fn empty(directory: &Path, graveyard: &Path) {
    std::fs::create_dir_all(graveyard).expect("creating the directory for lost data");
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let _gone = std::fs::rename(entry.path(), graveyard.join(entry.file_name()));
    }
    std::fs::remove_dir_all(graveyard).expect("deleting the lost data");
}

async fn instances(plane: &LocalPlane) -> Vec<Instance> {
    eventually("the status can be read", STATUS_TIMEOUT, async || plane.status().await).await
}

/// Opens a process of an instance. `None` if it has no such process or an earlier fault killed it.
pub(crate) fn open(instances: &[Instance], name: &str, process: Process) -> Option<ProcessHandle> {
    let instance = instances.iter().find(|instance| instance.name == name)?;
    let pid = match process {
        Process::Child => instance.pid,
        Process::Supervisor => instance.supervisor_pid,
    };
    open_process(pid?)
}
