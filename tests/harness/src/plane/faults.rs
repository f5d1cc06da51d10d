//! Injects the faults that are only signals. These are the same in both places.
//!
//! Signals go through process handles, so that a reused pid is never hit.

use std::time::Duration;

use base_names::Component;
use base_process::{ProcessHandle, Signal};
use tokio::time::sleep;

use crate::{Fault, Plane, Replica, Role, Target, eventually};

/// The time to wait for a target. Controllers do not run without an API server, and a deleted etcd
/// member delays its shutdown for up to 85 s.
const TARGET_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) async fn inject(plane: &impl Plane, fault: &Fault) {
    match fault {
        Fault::Kill(victims) => {
            for (name, process) in processes(plane, victims).await {
                send(&name, &process, Signal::SIGKILL);
            }
        }
        Fault::Freeze { instance, process, lasts } => freeze(plane, &[(*instance, *process)], *lasts).await,
        Fault::Stall { instances, lasts } => {
            let both = |target: &Target| [(*target, Role::Supervisor), (*target, Role::Child)];
            freeze(plane, &instances.iter().flat_map(both).collect::<Vec<_>>(), *lasts).await;
        }
        Fault::FillDatabase => super::full_database::fill_and_empty(plane).await,
        _ => plane.inject_specific(fault).await,
    }
}

/// A frozen process. It resumes when this is dropped, also after a panic.
struct Frozen(ProcessHandle);

impl Drop for Frozen {
    fn drop(&mut self) {
        let _already_exited = self.0.signal(Signal::SIGCONT);
    }
}

async fn freeze(plane: &impl Plane, victims: &[(Target, Role)], lasts: Duration) {
    let mut frozen = Vec::new();
    for (name, process) in processes(plane, victims).await {
        send(&name, &process, Signal::SIGSTOP);
        frozen.push(Frozen(process));
    }
    sleep(lasts).await;
}

/// Waits until at least one of `victims` runs, and returns those that do.
async fn processes(plane: &impl Plane, victims: &[(Target, Role)]) -> Vec<(String, ProcessHandle)> {
    eventually(&format!("one of {victims:?} runs"), TARGET_TIMEOUT, async || {
        let mut found = Vec::new();
        for (target, role) in victims {
            let Some(replica) = resolve(plane, *target).await else { continue };
            found.extend(replica.process(*role).map(|process| (replica.name, process)));
        }
        if found.is_empty() { Err("none runs") } else { Ok(found) }
    })
    .await
}

/// Waits until `select` accepts the replica that `target` stands for.
pub(crate) async fn find_target<T>(
    plane: &impl Plane,
    target: Target,
    select: impl AsyncFn(Replica) -> Option<T>,
) -> T {
    eventually(&format!("{target:?} is eligible"), TARGET_TIMEOUT, async || {
        let replica = resolve(plane, target).await.ok_or("it does not exist")?;
        select(replica).await.ok_or("it is not running")
    })
    .await
}

async fn resolve(plane: &impl Plane, target: Target) -> Option<Replica> {
    match target {
        Target::Replica(component, index) => {
            let mut replicas = plane.replicas(component).await;
            Some(replicas.swap_remove(index.checked_rem(replicas.len())?))
        }
        Target::EtcdLeader => {
            let leader = plane.status().await.etcd_leader().ok()?.name.clone();
            plane.replicas(Component::Etcd).await.into_iter().find(|member| member.name == leader)
        }
    }
}

/// Sends a signal and prints its target.
pub(crate) fn send(name: &str, process: &ProcessHandle, signal: Signal) {
    let was_running = process.signal(signal).expect("sending a signal");
    let remark = if was_running { "" } else { ", which had already exited" };
    println!("  {signal} to process {} of {name}{remark}", process.pid());
}
