//! Injects the faults that are specific to Pods.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base_process::Signal;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::DeleteParams;
use tokio::time::{Instant, sleep};

use super::{HostedPlane, PacketLoss, PodView, node_of};
use crate::plane::{find_target, send};
use crate::{Disk, Fault, ProcessClock, Replica, Role, Target, eventually, open_process};

/// A deleted etcd member delays its shutdown for up to 85 s.
const TARGET_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) async fn inject(plane: &HostedPlane<'_>, fault: &Fault) {
    match *fault {
        Fault::KillAll(component) => plane.force_delete(component).await,
        Fault::Stop(target) => {
            let pod = find_pod(plane, target, |pod| (!pod.terminating).then_some(pod)).await;
            let deleted =
                plane.release.tenant().objects::<Pod>().delete(&pod.name, &DeleteParams::default()).await;
            println!("  {} deleted: {}", pod.name, deleted.is_ok());
        }
        Fault::LoseVolume(member) => lose_volume(plane, &find_pod(plane, member, Some).await.name).await,
        Fault::Isolate { member, lasts } => drop_peer_packets(plane, member, 100, lasts).await,
        Fault::Loss { percent, lasts } => drop_peer_packets(plane, Target::EtcdLeader, percent, lasts).await,
        Fault::KillNode { node, lasts } => {
            plane.cluster.kill_node(node).await.unwrap();
            sleep(lasts).await;
            plane.cluster.revive_node(node).await.unwrap();
            println!("  node-{node} is Ready again");
        }
        Fault::FillVolume { member, lasts } => {
            let _full =
                find_pod(plane, member, |pod| plane.upstream(&pod).map(|_| disk_of(plane, &pod).fill()))
                    .await;
            sleep(lasts).await;
        }
        Fault::SlowVolume { member, flush, lasts } => {
            let throttle = |pod: PodView| plane.upstream(&pod).map(|_| disk_of(plane, &pod).slow(flush));
            let _throttled = find_pod(plane, member, throttle).await;
            sleep(lasts).await;
        }
        Fault::ClockJump { node, seconds, lasts } => offset_clocks(plane, node, seconds, lasts).await,
        _ => unreachable!("{fault:?} is not specific to Pods"),
    }
}

/// Waits until `select` accepts the Pod that `target` stands for.
async fn find_pod<T>(plane: &HostedPlane<'_>, target: Target, select: impl Fn(PodView) -> Option<T>) -> T {
    find_target(plane, target, async |replica: Replica| {
        select(plane.release.pods().await.into_iter().find(|pod| pod.name == replica.name)?)
    })
    .await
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
async fn lose_volume(plane: &HostedPlane<'_>, member: &str) {
    let tenant = plane.release.tenant();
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
        let deleted = pods.delete(member, &DeleteParams::default()).await;
        Err(deleted.map_or_else(|error| error.to_string(), |_| format!("{member} still has it")))
    })
    .await;
    println!("  {member} deleted with its volume");
}

async fn drop_peer_packets(plane: &HostedPlane<'_>, member: Target, percent: u32, duration: Duration) {
    let member = find_pod(plane, member, |pod| pod.address.is_some().then_some(pod)).await;
    let packet_loss = PacketLoss::inject(plane, &member, percent).await;
    println!("  {} loses {percent}% of its peer packets", member.name);
    sleep(duration).await;
    packet_loss.remove(plane).await;
}

/// Returns the volume disk of the Pod's node.
#[must_use]
pub fn disk_of(plane: &HostedPlane<'_>, pod: &PodView) -> Disk {
    Disk::mounted_on(&plane.cluster.volumes(node_of(pod)).unwrap())
}

/// Kills all processes of a Pod's container, without waiting for its restart.
pub fn kill_whole_container(plane: &HostedPlane<'_>, pod: &PodView) {
    send(
        &pod.name,
        &plane.replica(pod).process(Role::Supervisor).expect("the container runs"),
        Signal::SIGKILL,
    );
}
