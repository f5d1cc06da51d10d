//! Injects the faults that are specific to one machine.
//!
//! Network and disk faults need [`super::in_own_namespaces`].

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base_names::Component;
use base_process::{ProcessHandle, Signal};
use tokio::time::sleep;

use super::LocalPlane;
use super::clock::Clock;
use super::network_faults::NetworkFault;
use super::packet_delay::PacketDelay;
use super::small_volume::SmallVolume;
use crate::plane::{SETTLE_TIMEOUT, find_target, send};
use crate::{Fault, Instance, Plane as _, Replica, Role, SlowDisk, Target, eventually};

/// What faults need besides the running processes.
#[derive(Default)]
pub(super) struct FaultTools {
    /// The peer port of each etcd member, which stays known while the member is down.
    peer_ports: Mutex<BTreeMap<String, u16>>,
    /// The members whose disk can be filled and throttled.
    small_volumes: Mutex<BTreeMap<String, Arc<SmallVolume>>>,
    clock: Option<Clock>,
}

impl FaultTools {
    /// Unmounts and forgets what belongs to a state directory that is about to be deleted.
    pub(super) fn reset(&self) {
        self.peer_ports.lock().unwrap().clear();
        self.small_volumes.lock().unwrap().clear();
    }

    fn peer_ports(&self) -> BTreeMap<String, u16> {
        let ports = self.peer_ports.lock().unwrap().clone();
        assert!(!ports.is_empty(), "call `prepare_for` before this fault");
        ports
    }

    fn small_volume(&self, member: &str) -> Option<Arc<SmallVolume>> {
        self.small_volumes.lock().unwrap().get(member).cloned()
    }
}

impl LocalPlane {
    /// Lets later starts accept [`Fault::ClockAhead`]. They then use dynamically linked binaries.
    pub fn use_fake_clock(&mut self) {
        let clock = Clock::next_to(&self.state_directory());
        self.environment.extend(clock.environment());
        self.fault_tools.clock = Some(clock);
    }

    pub(super) async fn prepare_fault_tools(&self, faults: &[&Fault]) {
        let ports = eventually("all etcd members run", SETTLE_TIMEOUT, async || {
            self.replicas(Component::Etcd).await.into_iter().map(peer_port).collect::<Result<_, _>>()
        });
        let ports = ports.await;
        *self.fault_tools.peer_ports.lock().unwrap() = ports;
        for fault in faults {
            let (Fault::FillVolume { member, .. } | Fault::SlowVolume { member, .. }) = fault else {
                continue;
            };
            self.use_small_volume(&name_of(self, *member).await).await;
        }
    }

    /// Gives a member an empty disk for faults, unless it has one. Waits until it has rejoined.
    pub async fn use_small_volume(&self, member: &str) {
        if self.fault_tools.small_volume(member).is_none() {
            let holder = self.state_directory().with_extension(format!("{member}-disk"));
            let volume = lose_volume(self, member, |data| SmallVolume::over(data, holder)).await;
            self.fault_tools.small_volumes.lock().unwrap().insert(member.to_owned(), Arc::new(volume));
            self.until_ready(SETTLE_TIMEOUT).await;
        }
    }

    /// Like [`Fault::SlowVolume`], until the result is dropped.
    pub fn slow_disk(&self, member: &str, flush: Duration) -> SlowDisk {
        self.fault_tools.small_volume(member).expect("call `use_small_volume` first").slow(flush)
    }
}

fn peer_port(member: Replica) -> Result<(String, u16), String> {
    let url = member.flag("listen-peer-urls")?;
    let port = url.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a URL with a port");
    Ok((member.name, port))
}

pub(super) async fn inject(plane: &LocalPlane, fault: &Fault) {
    let tools = &plane.fault_tools;
    let disk_of = async |member: Target| {
        tools.small_volume(&name_of(plane, member).await).expect("call `prepare_for` before this fault")
    };

    match *fault {
        Fault::KillAll(component) => {
            for replica in plane.replicas(component).await {
                let Some(supervisor) = replica.process(Role::Supervisor) else { continue };
                send(&replica.name, &supervisor, Signal::SIGKILL);
            }
        }
        Fault::Stop(target) => {
            let running = async |replica: Replica| Some((replica.process(Role::Supervisor)?, replica.name));
            let (supervisor, name) = find_target(plane, target, running).await;
            send(&name, &supervisor, Signal::SIGTERM);
        }
        Fault::LoseVolume(member) => {
            let name = name_of(plane, member).await;
            let elsewhere = plane.state_directory().with_extension("lost");
            let graveyard = tools.small_volume(&name).map_or(elsewhere, |volume| volume.graveyard());
            lose_volume(plane, &name, |data| empty(data, &graveyard)).await;
        }
        Fault::CutOff { member, lasts } => {
            let name = name_of(plane, member).await;
            let _blocked = NetworkFault::lossy(&[tools.peer_ports()[&name]], 100);
            sleep(lasts).await;
        }
        Fault::Isolate { member, lasts } => {
            let running = async |replica: Replica| replica.supervisor.is_some().then_some(replica);
            let replica = find_target(plane, member, running).await;
            let processes: Vec<u32> = replica.supervisor.into_iter().chain(replica.child).collect();
            let mut ports = tools.peer_ports();
            let own_port = ports.remove(&replica.name).expect("the member has a peer port");
            let others: Vec<u16> = ports.into_values().collect();
            let directory = plane.state_directory().with_extension("cut");
            let _partition = NetworkFault::cut(&processes, own_port, &others, &directory);
            sleep(lasts).await;
        }
        Fault::Loss { percent, lasts } => {
            let _loss = NetworkFault::lossy(&tools.peer_ports().into_values().collect::<Vec<_>>(), percent);
            sleep(lasts).await;
        }
        Fault::Delay { packet, lasts } => {
            let _delay = PacketDelay::new(tools.peer_ports().into_values(), packet);
            sleep(lasts).await;
        }
        Fault::FillVolume { member, lasts } => {
            let _full = disk_of(member).await.fill();
            sleep(lasts).await;
        }
        Fault::SlowVolume { member, flush, lasts } => {
            let _throttled = disk_of(member).await.slow(flush);
            sleep(lasts).await;
        }
        Fault::ClockAhead { ahead, lasts } => {
            let _ahead = tools.clock.as_ref().expect("call `use_fake_clock` before the start").ahead(ahead);
            sleep(lasts).await;
        }
        _ => unreachable!("{fault:?} is not specific to one machine"),
    }
}

async fn name_of(plane: &LocalPlane, target: Target) -> String {
    find_target(plane, target, async |replica| Some(replica.name)).await
}

/// Waits until all members are ready, kills one, and calls `lose` on its data directory.
async fn lose_volume<T>(plane: &LocalPlane, name: &str, lose: impl FnOnce(&Path) -> T) -> T {
    let _no_restart = plane.restarting.lock().await;
    let is_member = |instance: &&Instance| instance.component == Component::Etcd.name();
    let are_ready = |all: &[Instance]| all.iter().filter(is_member).all(|member| member.ready);
    let instances = plane.until("all etcd members are ready", SETTLE_TIMEOUT, are_ready).await;
    let member = instances.iter().find(|instance| instance.name == name).expect("the member exists");
    let processes: Vec<ProcessHandle> = [Role::Supervisor, Role::Child]
        .into_iter()
        .filter_map(|role| member.replica().process(role))
        .collect();
    for process in processes {
        send(name, &process, Signal::SIGKILL);
        process.exited().await.expect("waiting for the process");
    }
    lose(member.data_directory.as_ref().expect("the status has the data directory"))
}

/// Empties a directory by renaming its entries first, since deleting takes longer than a restart.
fn empty(directory: &Path, graveyard: &Path) {
    std::fs::create_dir_all(graveyard).expect("creating the directory for lost data");
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let _gone = std::fs::rename(entry.path(), graveyard.join(entry.file_name()));
    }
    std::fs::remove_dir_all(graveyard).expect("deleting the lost data");
}
