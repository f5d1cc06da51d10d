//! A test node and a release on cgroup v2. `cargo xtask test --suite hosted -- cgroup_v2::`
//! runs these tests in an emulated machine.

mod container;

use std::fs;
use std::path::{Path, PathBuf};

use base_names::Component::KubeScheduler;
use test_harness::hosted::{Release, Takeover, TestNodes, WORKER_TIMEOUT, with_release_on};
use test_harness::with_slow_polling;

const ROOT: &str = "/sys/fs/cgroup";

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap().trim().to_owned()
}

fn cgroup_of(pid: u32) -> PathBuf {
    Path::new(ROOT).join(read(format!("/proc/{pid}/cgroup")).strip_prefix("0::/").unwrap())
}

#[test]
fn faults_take_effect_and_end() {
    assert!(management_cluster::is_cgroup_v2(), "this test needs cgroup v2");
    crate::scenarios::limits::faults_take_effect_and_end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_small_preset_runs_and_a_standby_takes_over_after_an_out_of_memory_kill() {
    assert!(management_cluster::is_cgroup_v2(), "this test needs cgroup v2");

    let values = [&*Release::values_file("values-small.yaml"), "--set=scheduler.replicas=2"];
    let test =
        with_release_on(TestNodes::own("v2", |it| it.nodes = 1).await, &values, 8, async |plane, tenant| {
            for pod in plane
                .release
                .pods()
                .await
                .iter()
                .filter(|it| it.component.starts_with("kube-") || it.component == "etcd")
            {
                let child = plane.upstream(pod).unwrap();
                let limit: u64 = read(cgroup_of(child).join("memory.max")).parse().unwrap();
                let expected = format!("GOMEMLIMIT={}", limit / 100 * 90);
                assert!(
                    read(format!("/proc/{child}/environ")).split('\0').any(|it| it == expected),
                    "{pod:?}"
                );
                println!("{}: {expected}", pod.name);
            }

            // The third kill at the latest hits a container whose restart the kubelet delays.
            for kill in 1.. {
                let takeover = Takeover::after(plane, tenant, KubeScheduler, |pod| {
                    let group = cgroup_of(plane.upstream(pod).unwrap());
                    assert_eq!(read(group.join("memory.oom.group")), "1");
                    // Enough for the supervisor, but not for its child.
                    fs::write(group.join("memory.max"), "6M").unwrap();
                })
                .await;
                if takeover.released_by_standby {
                    break;
                }
                assert!(kill < 3, "no standby released the Lease");
            }

            plane.until_healthy(WORKER_TIMEOUT).await;
            let reasons =
                tenant.kubectl(&["get", "pods", "--output=jsonpath={..terminated.reason}"]).await.unwrap();
            assert!(reasons.contains("OOMKilled"), "{reasons}");
        });

    with_slow_polling(Box::pin(test)).await;
    assert!(!Path::new(ROOT).join("pilothouse-v2").exists(), "the cluster's cgroups are removed");
}
