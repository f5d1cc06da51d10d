//! Lets faults befall a control plane that changes. Refuses to miss: a fault that finds nobody to hurt at its moment waits for
//! somebody, and each says whom it met.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base_names::Component;
use base_process::{ProcessHandle, Signal};
use hosted_tests::{BadNetwork, Load, PodView, Scene, Tenant, node_of};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::DeleteParams;
use management_cluster::ContainerProcess;
use test_harness::{Disk, ProcessClock, eventually, open_process};
use tokio::time::{Instant, sleep};

use super::plan::Fault;

/// Until there is somebody to hurt. Controllers do not run while no API server answers, and a member of etcd that is deleted holds
/// its stop back for up to 85 s.
const VICTIM_LIMIT: Duration = Duration::from_secs(180);
/// Of packets, in hundred, in a slow network: TCP goes on, at a fraction of its pace.
const LOSS: u32 = 20;
/// Writes a second that a slow disk takes. A commit needs one, and the database several more up to ten times a second.
const WRITES: u32 = 10;

/// Lets a fault happen, until it is over; what came of it afterwards is not waited for.
pub(crate) async fn befall(scene: &Scene<'_>, tenant: &Tenant, load: &Load, fault: Fault) {
    match fault {
        Fault::ChildKilled(component, which) => {
            let (pod, child) = victim(scene, component, which, |pod| scene.upstream_process(pod)).await;
            send(&pod, &child, Signal::SIGKILL);
        }
        Fault::ContainerKilled(component, which) => {
            let (pod, first) = victim(scene, component, which, |pod| first_process(scene, pod)).await;
            send(&pod, &first, Signal::SIGKILL);
        }
        Fault::ChildFrozen(component, which, lasts) => {
            let (pod, child) = victim(scene, component, which, |pod| scene.upstream_process(pod)).await;
            send(&pod, &child, Signal::SIGSTOP);
            sleep(lasts).await;
            // Its supervisor may have replaced it meanwhile.
            send(&pod, &child, Signal::SIGCONT);
        }
        Fault::PodDeleted(component, which) => {
            let (pod, ()) = victim(scene, component, which, |pod| (!pod.going).then_some(())).await;
            let deleted = tenant.objects::<Pod>().delete(&pod.name, &DeleteParams::default()).await;
            println!("  {} deleted: {}", pod.name, deleted.is_ok());
        }
        Fault::VolumeLost(ordinal) => lose_volume(scene, tenant, ordinal).await,
        Fault::LeaderCutOff(lasts) => leader_in_bad_network(scene, 100, lasts).await,
        Fault::LeaderSlow(lasts) => leader_in_bad_network(scene, LOSS, lasts).await,
        Fault::NodeDead(node, lasts) => {
            scene.cluster.kill_node(node).await.unwrap();
            println!("  node-{node} killed");
            sleep(lasts).await;
            scene.cluster.revive_node(node).await.unwrap();
            println!("  node-{node} is Ready again");
        }
        Fault::DiskFull(which, lasts) => {
            let fit = |pod: &PodView| scene.upstream(pod).map(|_| disk_of(scene, pod));
            let (pod, disk) = victim(scene, Component::Etcd, which, fit).await;
            let _full = disk.fill();
            println!("  no space is left for {}", pod.name);
            sleep(lasts).await;
        }
        Fault::DiskSlow(which, lasts) => {
            // All members have one for a moment, then only the chosen: who has just ended has no cgroup, and cannot be chosen.
            let slowed = |pod: &PodView| disk_of(scene, pod).slow(scene.upstream(pod)?, WRITES).ok();
            let (pod, _slow) = victim(scene, Component::Etcd, which, slowed).await;
            println!("  the disk takes {WRITES} writes a second of {}", pod.name);
            sleep(lasts).await;
        }
        Fault::ClockJump(node, seconds, lasts) => {
            load.clocks_jump(seconds);
            wrong_clocks(scene, node, seconds, lasts).await;
        }
    }
}

/// What starts there meanwhile has the right date for its first moments. A node that was drained is waited for.
async fn wrong_clocks(scene: &Scene<'_>, node: u8, seconds: i32, lasts: Duration) {
    let mut clocks: BTreeMap<u32, ProcessClock> = BTreeMap::new();
    let (mut met, mut since) = (BTreeSet::new(), None);
    eventually(
        &format!("clocks on node-{node} were wrong for {lasts:?}"),
        VICTIM_LIMIT + lasts,
        async || {
            clocks.retain(|_, clock| clock.is_in_use());
            let mut missed = Vec::new();
            for pod in scene.release.pods().await {
                for process in scene.cluster.pod_processes(node, &pod.uid).unwrap_or_default() {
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
            let is_over = since.is_some_and(|since| since.elapsed() >= lasts);
            if is_over && missed.is_empty() { Ok(()) } else { Err(missed) }
        },
    )
    .await;
    println!("  clocks on node-{node} are right again, of {met:?}");
}

/// A member's, until it is no more.
async fn lose_volume(scene: &Scene<'_>, tenant: &Tenant, ordinal: usize) {
    let member = format!("{}-{ordinal}", scene.release.objects().component(Component::Etcd));
    let claim = format!("data-{member}");
    let (claims, pods) = (tenant.objects::<PersistentVolumeClaim>(), tenant.objects::<Pod>());
    let uid = async || {
        let claim = claims.get_opt(&claim).await.map_err(|error| error.to_string())?;
        Ok::<_, String>(claim.and_then(|claim| claim.metadata.uid))
    };
    let before = eventually(&format!("{claim} is there"), VICTIM_LIMIT, async || {
        uid().await?.ok_or_else(|| "there is none".to_owned())
    })
    .await;
    claims.delete(&claim, &DeleteParams::default()).await.unwrap();
    eventually(&format!("{claim} is gone"), VICTIM_LIMIT, async || {
        if uid().await?.as_ref() != Some(&before) {
            return Ok(());
        }
        // It stays for as long as a Pod has it, also for one that came only now.
        let deleted = pods.delete(&member, &DeleteParams::default()).await;
        Err(deleted.map_or_else(|error| error.to_string(), |_| format!("{member} still has it")))
    })
    .await;
    println!("  {member} deleted with its volume");
}

async fn leader_in_bad_network(scene: &Scene<'_>, percent: u32, lasts: Duration) {
    let leader = scene.etcd_leader().await;
    let bad = BadNetwork::around(scene, &leader, percent).await;
    println!("  {} leads, and loses {percent} % of what it and its peers send each other", leader.name);
    sleep(lasts).await;
    bad.mend(scene).await;
}

/// The one that the volumes of its node lie on.
fn disk_of(scene: &Scene<'_>, pod: &PodView) -> Disk {
    Disk::mounted_on(&scene.cluster.volumes(node_of(pod)).unwrap())
}

/// One of a component's Pods that have what is to be hurt.
async fn victim<T>(
    scene: &Scene<'_>,
    component: Component,
    which: usize,
    to_be_hurt: impl Fn(&PodView) -> Option<T>,
) -> (PodView, T) {
    eventually(&format!("some {component} can be hurt"), VICTIM_LIMIT, async || {
        let mut pods = scene.pods_of(component).await;
        pods.retain(|pod| pod.node.is_some());
        let found = pods.iter().filter_map(|pod| Some((pod.clone(), to_be_hurt(pod)?)));
        let mut found: Vec<(PodView, T)> = found.collect();
        which.checked_rem(found.len()).map(|index| found.swap_remove(index)).ok_or(pods)
    })
    .await
}

/// The one in a container that is nobody's child there.
fn first_process(scene: &Scene<'_>, pod: &PodView) -> Option<ProcessHandle> {
    let processes = scene.cluster.pod_processes(node_of(pod), &pod.uid).ok()?;
    let is_child = |it: &ContainerProcess| processes.iter().any(|other| other.pid == it.parent);
    open_process(processes.iter().find(|it| !is_child(it))?.pid)
}

fn send(pod: &PodView, process: &ProcessHandle, signal: Signal) {
    let reached = process.signal(signal).unwrap();
    let ended = if reached { "" } else { ", which had ended" };
    println!("  {signal} to process {} of {}{ended}", process.pid(), pod.name);
}
