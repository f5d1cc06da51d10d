//! Resizes running Pods through the `resize` subresource, as the Vertical Pod Autoscaler does.

use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use test_harness::eventually;
use test_harness::hosted::{PodView, Release, TestNodes, with_release_on};

const TIMEOUT: Duration = Duration::from_secs(240);
/// A single etcd member restarts only after it has seen no peer for this long.
const ALONE_AFTER: Duration = Duration::from_mins(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_memory_request_restarts_nothing_and_a_limit_restarts_only_the_child() {
    let values = [&*Release::values_file("values-small.yaml"), "--set=konnectivity.enabled=false"];
    let test = with_release_on(TestNodes::shared(1).await, &values, 6, async |plane, tenant| {
        // The `admin` role does not include this subresource.
        let pods = Api::namespaced(tenant.administrator().clone(), tenant.namespace());
        // The scheduler's limit rises, and the others fall.
        for (component, limit) in
            [(Component::KubeScheduler, 300), (Component::KubeApiserver, 900), (Component::Etcd, 450)]
        {
            let pod = plane.pods_of(component).await.remove(0);
            let child = plane.upstream(&pod).unwrap();
            resize(&pods, &pod, "requests", 200).await;
            assert_eq!(plane.upstream(&pod), Some(child), "{pod:?}");

            resize(&pods, &pod, "limits", limit).await;
            let expected = format!("GOMEMLIMIT={}", (limit << 20) / 100 * 90);
            let delay = if component == Component::Etcd { ALONE_AFTER } else { Duration::ZERO };
            eventually(&expected, delay + TIMEOUT, async || {
                let read = |pid| std::fs::read_to_string(format!("/proc/{pid}/environ")).ok();
                let environment = plane.upstream(&pod).and_then(read).unwrap_or_default();
                if environment.split('\0').any(|it| it == expected) {
                    Ok(())
                } else {
                    Err(plane.document(&pod).await)
                }
            })
            .await;
            plane.until_healthy(TIMEOUT).await;
            let after = plane.pods_of(component).await.remove(0);
            assert_eq!((after.uid, after.restarts), (pod.uid, pod.restarts));
        }
    });
    Box::pin(test).await;
}

/// Sets the memory in `requests` or `limits`, and waits until the kubelet has applied it.
async fn resize(pods: &Api<Pod>, pod: &PodView, field: &str, mebibytes: u64) {
    let size = format!("{mebibytes}Mi");
    let name = pods.get(&pod.name).await.unwrap().spec.unwrap().containers.remove(0).name;
    let patch = json!({"spec": {"containers": [{"name": name, "resources": {field: {"memory": size}}}]}});
    pods.patch_subresource("resize", &pod.name, &PatchParams::default(), &Patch::Strategic(patch))
        .await
        .unwrap();
    eventually("the kubelet has resized the container", TIMEOUT, async || {
        let status = json!(pods.get(&pod.name).await.map_err(|it| it.to_string())?.status);
        let is_set = status["containerStatuses"][0]["resources"][field]["memory"] == size;
        let is_pending = status["conditions"].to_string().contains("PodResize");
        if is_set && !is_pending { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
}
