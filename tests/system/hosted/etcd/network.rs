//! Partitions and degrades the network between etcd members, while clients can reach all of them.
//!
//! An isolated member must not keep its clients waiting.

use std::time::Duration;

use base_names::Component;
use test_harness::hosted::{HostedPlane, PacketLoss, PodView, with_release};
use test_harness::{Load, eventually};

/// 3 etcd, 2 API servers, 2 controller-managers, 1 scheduler, 2 certificate-authorities, 1
/// cluster-bootstrap, 2 konnectivity servers.
const PODS: usize = 13;
const TIMEOUT: Duration = Duration::from_secs(240);
/// Longer than the lease duration and the connection timeouts.
const FAULT_DURATION: Duration = Duration::from_secs(25);
/// The percentage of dropped packets. TCP still works, but slowly.
const LOSS: u32 = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 4 minutes"]
async fn peer_network_faults_cause_only_short_gaps() {
    with_release("network", &["--set=scheduler.replicas=1"], PODS, async |plane, _| {
        Box::pin(partition_members(plane)).await;
    })
    .await;
}

async fn partition_members(plane: &HostedPlane<'_>) {
    let leader = plane.etcd_leader().await;
    under_load(plane, "etcd's leader cut off from its peers", &leader, 100, async || {
        eventually("another member leads", TIMEOUT, async || {
            let leads = plane.etcd_leader().await;
            if leads.uid == leader.uid { Err(leads.name) } else { Ok(()) }
        })
        .await;
    })
    .await;
    let follower = other_than(plane, &plane.etcd_leader().await).await;
    under_load(plane, "a follower cut off from its peers", &follower, 100, async || ()).await;
    let what = format!("{LOSS} % of the packets between a follower and its peers lost");
    under_load(plane, &what, &follower, LOSS, async || ()).await;
}

/// Runs load around the packet loss. `meanwhile` must complete while packets are dropped.
async fn under_load(
    plane: &HostedPlane<'_>,
    what: &str,
    member: &PodView,
    percent: u32,
    meanwhile: impl AsyncFnOnce(),
) {
    let load = Load::start(plane.cluster, 1, plane.hosted).await;
    load.mark(what);
    let packet_loss = PacketLoss::inject(plane, member, percent).await;
    // A fixed sleep, because this is the duration of the fault.
    tokio::join!(tokio::time::sleep(FAULT_DURATION), meanwhile());
    packet_loss.remove(plane).await;
    load.mark("network restored");
    plane.until_healthy(TIMEOUT).await;
    let report = load.finish(what).await;
    // A gap as long as the fault would mean that clients did not fail over.
    let longest = report.longest_read_gap.seconds.max(report.longest_write_gap.seconds);
    assert!(longest < FAULT_DURATION.as_secs_f64() / 2.0, "{what}: {}", report.text());
}

async fn other_than(plane: &HostedPlane<'_>, leader: &PodView) -> PodView {
    let members = plane.pods_of(Component::Etcd).await;
    members.into_iter().find(|member| member.uid != leader.uid).expect("three members")
}
