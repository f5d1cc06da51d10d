//! A standby releases the Lease of a container that has exited, and of no other.

use base_names::Component::KubeControllerManager;
use nix::sys::signal::Signal;
use test_harness::hosted::{PodView, Release, Takeover, TestNodes, kill_whole_container, with_release_on};
use test_harness::{rounds, send_signal};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_releases_the_lease_of_a_killed_container_but_not_of_a_frozen_one() {
    let values = [&*Release::values_file("values-small.yaml"), "--set=controllerManager.replicas=2"];
    with_release_on(TestNodes::shared(1).await, &values, 8, async |plane, tenant| {
        for _ in 0..rounds(4, 6) {
            // The kubelet restarts a container at once the first time, so its own supervisor may be faster.
            let mut is_first = false;
            let takeover = Takeover::after(plane, tenant, KubeControllerManager, |pod| {
                is_first = pod.restarts == 0;
                kill_whole_container(plane, pod);
            })
            .await;
            assert!(is_first || takeover.released_by_standby);
        }
        let freeze = |pod: &PodView| {
            for process in plane.cluster.pod_processes(1, &pod.uid).unwrap() {
                send_signal(process.pid, Signal::SIGSTOP);
            }
        };
        assert!(!Takeover::after(plane, tenant, KubeControllerManager, freeze).await.released_by_standby);
    })
    .await;
}
