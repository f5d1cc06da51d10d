//! Injects faults. A fault that has no eligible target waits for one, and prints the target.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base_names::Component;
use base_process::{ProcessHandle, Signal};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::DeleteParams;
use management_cluster::ContainerProcess;
use tokio::time::{Instant, sleep};

use crate::hosted::fault_plan::Fault;
use crate::hosted::{HostedPlane, Load, PacketLoss, PodView, Tenant, node_of};
use crate::{Disk, ProcessClock, eventually, open_process};

/// The time to wait for a target. Controllers do not run without an API server, and a deleted etcd
/// member delays its shutdown for up to 85 s.
const TARGET_TIMEOUT: Duration = Duration::from_secs(180);
/// The percentage of dropped packets on a slow network. TCP still works, but slowly.
const LOSS: u32 = 20;
/// The writes per second of a slow disk. A commit needs one, and the database needs several more up
/// to ten times per second.
const WRITES: u32 = 10;

/// Injects a fault and returns when it is over, without waiting for recovery.
pub async fn inject(plane: &HostedPlane<'_>, tenant: &Tenant, load: &Load, fault: Fault) {
    match fault {
        Fault::ChildKilled(component, which) => {
            let (pod, child) = victim(plane, component, which, |pod| plane.upstream_process(pod)).await;
            send(&pod, &child, Signal::SIGKILL);
        }
        Fault::ContainerKilled(component, which) => {
            let (pod, first) = victim(plane, component, which, |pod| first_process(plane, pod)).await;
            send(&pod, &first, Signal::SIGKILL);
        }
        Fault::ChildFrozen(component, which, duration) => {
            let (pod, child) = victim(plane, component, which, |pod| plane.upstream_process(pod)).await;
            send(&pod, &child, Signal::SIGSTOP);
            sleep(duration).await;
            // Its supervisor may have replaced it meanwhile.
            send(&pod, &child, Signal::SIGCONT);
        }
        Fault::PodDeleted(component, which) => {
            let (pod, ()) = victim(plane, component, which, |pod| (!pod.terminating).then_some(())).await;
            let deleted = tenant.objects::<Pod>().delete(&pod.name, &DeleteParams::default()).await;
            println!("  {} deleted: {}", pod.name, deleted.is_ok());
        }
        Fault::VolumeLost(ordinal) => lose_volume(plane, tenant, ordinal).await,
        Fault::LeaderPartitioned(duration) => drop_leader_packets(plane, 100, duration).await,
        Fault::LeaderSlow(duration) => drop_leader_packets(plane, LOSS, duration).await,
        Fault::NodeDead(node, duration) => {
            plane.cluster.kill_node(node).await.unwrap();
            println!("  node-{node} killed");
            sleep(duration).await;
            plane.cluster.revive_node(node).await.unwrap();
            println!("  node-{node} is Ready again");
        }
        Fault::DiskFull(which, duration) => {
            let fit = |pod: &PodView| plane.upstream(pod).map(|_| disk_of(plane, pod));
            let (pod, disk) = victim(plane, Component::Etcd, which, fit).await;
            let _full = disk.fill();
            println!("  no space is left for {}", pod.name);
            sleep(duration).await;
        }
        Fault::DiskSlow(which, duration) => {
            // Throttle all members, then keep only the target. A member that has just exited has no
            // cgroup and is not eligible.
            let slowed = |pod: &PodView| disk_of(plane, pod).slow(plane.upstream(pod)?, WRITES).ok();
            let (pod, _slow) = victim(plane, Component::Etcd, which, slowed).await;
            println!("  {} is throttled to {WRITES} writes per second", pod.name);
            sleep(duration).await;
        }
        Fault::ClockJump(node, seconds, duration) => {
            load.record_clock_jump(seconds);
            offset_clocks(plane, node, seconds, duration).await;
        }
    }
}

/// Offsets the clocks of the release's processes on a node, including processes that start later.
/// If the node was drained, this waits until Pods run there again.
async fn offset_clocks(plane: &HostedPlane<'_>, node: u8, seconds: i32, duration: Duration) {
    let mut clocks: BTreeMap<u32, ProcessClock> = BTreeMap::new();
    let (mut met, mut since) = (BTreeSet::new(), None);
    eventually(
        &format!("clocks on node-{node} were wrong for {duration:?}"),
        TARGET_TIMEOUT + duration,
        async || {
            clocks.retain(|_, clock| clock.is_in_use());
            let mut missed = Vec::new();
            for pod in plane.release.pods().await {
                for process in plane.cluster.pod_processes(node, &pod.uid).unwrap_or_default() {
                    let Some(handle) =
                        open_process(process.pid).filter(|_| !clocks.contains_key(&process.pid))
                    else {
                        continue;
                    };
                    match ProcessClock::jump(&handle, seconds).await {
                        Ok(clock) => {
                            clocks.insert(process.pid, clock);
                            met.insert(process.command);
                            since.get_or_insert_with(Instant::now);
                        }
                        Err(error) => missed.push(format!("{} of {}: {error}", process.command, pod.name)),
                    }
                }
            }
            let is_over = since.is_some_and(|since| since.elapsed() >= duration);
            if is_over && missed.is_empty() { Ok(()) } else { Err(missed) }
        },
    )
    .await;
    println!("  clocks on node-{node} restored for {met:?}");
}

/// Deletes a member's volume claim and waits until it is gone.
async fn lose_volume(plane: &HostedPlane<'_>, tenant: &Tenant, ordinal: usize) {
    let member = format!("{}-{ordinal}", plane.release.objects().component(Component::Etcd));
    let claim = format!("data-{member}");
    let (claims, pods) = (tenant.objects::<PersistentVolumeClaim>(), tenant.objects::<Pod>());
    let uid = async || {
        let claim = claims.get_opt(&claim).await.map_err(|error| error.to_string())?;
        Ok::<_, String>(claim.and_then(|claim| claim.metadata.uid))
    };
    let before = eventually(&format!("{claim} exists"), TARGET_TIMEOUT, async || {
        uid().await?.ok_or_else(|| "there is none".to_owned())
    })
    .await;
    claims.delete(&claim, &DeleteParams::default()).await.unwrap();
    eventually(&format!("{claim} is gone"), TARGET_TIMEOUT, async || {
        if uid().await?.as_ref() != Some(&before) {
            return Ok(());
        }
        // The claim remains while any Pod uses it, including a Pod that was just created.
        let deleted = pods.delete(&member, &DeleteParams::default()).await;
        Err(deleted.map_or_else(|error| error.to_string(), |_| format!("{member} still has it")))
    })
    .await;
    println!("  {member} deleted with its volume");
}

async fn drop_leader_packets(plane: &HostedPlane<'_>, percent: u32, duration: Duration) {
    let leader = plane.etcd_leader().await;
    let packet_loss = PacketLoss::inject(plane, &leader, percent).await;
    println!("  leader {} loses {percent}% of its peer packets", leader.name);
    sleep(duration).await;
    packet_loss.remove(plane).await;
}

/// Returns the volume disk of the Pod's node.
fn disk_of(plane: &HostedPlane<'_>, pod: &PodView) -> Disk {
    Disk::mounted_on(&plane.cluster.volumes(node_of(pod)).unwrap())
}

/// Waits for Pods for which `eligible` returns a value, and selects one by index.
async fn victim<T>(
    plane: &HostedPlane<'_>,
    component: Component,
    which: usize,
    eligible: impl Fn(&PodView) -> Option<T>,
) -> (PodView, T) {
    eventually(&format!("a Pod of {component} is eligible for the fault"), TARGET_TIMEOUT, async || {
        let mut pods = plane.pods_of(component).await;
        pods.retain(|pod| pod.node.is_some());
        let found = pods.iter().filter_map(|pod| Some((pod.clone(), eligible(pod)?)));
        let mut found: Vec<(PodView, T)> = found.collect();
        which.checked_rem(found.len()).map(|index| found.swap_remove(index)).ok_or(pods)
    })
    .await
}

/// Kills all processes of a Pod's container, without waiting for its restart.
pub fn kill_whole_container(plane: &HostedPlane<'_>, pod: &PodView) {
    send(pod, &first_process(plane, pod).expect("the container runs"), Signal::SIGKILL);
}

/// Returns the container's main process.
fn first_process(plane: &HostedPlane<'_>, pod: &PodView) -> Option<ProcessHandle> {
    let processes = plane.cluster.pod_processes(node_of(pod), &pod.uid).ok()?;
    let is_child = |it: &ContainerProcess| processes.iter().any(|other| other.pid == it.parent);
    open_process(processes.iter().find(|it| !is_child(it))?.pid)
}

fn send(pod: &PodView, process: &ProcessHandle, signal: Signal) {
    let reached = process.signal(signal).unwrap();
    let ended = if reached { "" } else { ", which had already exited" };
    println!("  {signal} to process {} of {}{ended}", process.pid(), pod.name);
}
