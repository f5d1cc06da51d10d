//! A standby scheduler keeps no state that could be stale when it leads.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim, ResourceSlice};
use kube::api::{DeleteParams, PostParams};
use kube::{Api, Client, Resource};
use nix::sys::signal::Signal;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use test_harness::{Frozen, Instance, LocalPlane, client, eventually, send_signal};

const TIMEOUT: Duration = Duration::from_secs(120);
const TWO_SCHEDULERS: &str = "--set=etcd.replicas=1,apiServer.replicas=1,controllerManager.replicas=1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_gives_no_device_to_a_second_claim() {
    // A frozen scheduler must not be replaced.
    let plane = LocalPlane::ready(&[TWO_SCHEDULERS, "--set=scheduler.supervision.livenessTimeout=10m"]).await;
    let client = client(&plane.kubeconfig()).await;
    create_node_with_one_device(&client).await;
    request_device(&client, "z").await;
    until_scheduled(&client, "z", "True").await;
    request_device(&client, "a").await;
    until_scheduled(&client, "a", "False").await;

    // The standby misses that the device passes from `z` to `a`. Its next list tells it in the reverse order.
    let (_, standby) = schedulers(&plane).await;
    let frozen = Frozen::of(&standby);
    restart_api_server(&plane).await;
    let now = DeleteParams::default().grace_period(0);
    Api::<Pod>::default_namespaced(client.clone()).delete("z", &now).await.unwrap();
    let claims = Api::<ResourceClaim>::default_namespaced(client.clone());
    claims.delete("z", &now).await.unwrap();
    until_scheduled(&client, "a", "True").await;
    restart_api_server(&plane).await;
    drop(frozen);

    plane.until_ready(TIMEOUT).await;
    let (leader, _) = schedulers(&plane).await;
    assert_ne!(leader.name, standby.name);
    // A leader that was terminated could win its Lease back.
    let _stopped = Frozen::of(&leader);
    let leads = |it: &Instance| it.pid == standby.pid && it.leader == Some(true);
    plane.until("the standby leads", TIMEOUT, |all| all.iter().any(leads)).await;

    request_device(&client, "third").await;
    until_scheduled(&client, "third", "False").await;
    assert_eq!(claims.get("third").await.unwrap().status.and_then(|it| it.allocation), None);
}

/// Returns the leader and the standby.
async fn schedulers(plane: &LocalPlane) -> (Instance, Instance) {
    let find = |all: &[Instance], leads| {
        all.iter().find(|it| it.component == "kube-scheduler" && it.leader == Some(leads)).cloned()
    };
    let both = |all: &[Instance]| find(all, true).zip(find(all, false));
    both(&plane.until("one scheduler leads", TIMEOUT, |all| both(all).is_some()).await).unwrap()
}

/// Ends all watches, and the history from which they could continue.
async fn restart_api_server(plane: &LocalPlane) {
    let before = plane.instance("kube-apiserver-0").await;
    send_signal(before.pid.unwrap(), Signal::SIGKILL);
    let is_back = |it: &Instance| it.name == before.name && it.pid != before.pid && it.ready;
    plane.until("the API server is back", TIMEOUT, |all| all.iter().any(is_back)).await;
}

async fn create<K>(api: Api<K>, object: Value)
where
    K: Resource + Clone + Serialize + DeserializeOwned + std::fmt::Debug,
{
    let object: K = serde_json::from_value(object).unwrap();
    // A Pod needs the ServiceAccount `default`, which a controller creates.
    eventually("the object is created", TIMEOUT, async || api.create(&PostParams::default(), &object).await)
        .await;
}

async fn create_node_with_one_device(client: &Client) {
    let node = json!({"metadata": {"name": "node"}, "status": {"allocatable": {"pods": "10"}}});
    create(Api::<Node>::all(client.clone()), node).await;
    create(Api::<DeviceClass>::all(client.clone()), json!({"metadata": {"name": "gpu"}, "spec": {}})).await;

    let pool = json!({"name": "node", "generation": 1, "resourceSliceCount": 1});
    let spec =
        json!({"driver": "gpu.example.com", "nodeName": "node", "pool": pool, "devices": [{"name": "gpu"}]});
    create(Api::<ResourceSlice>::all(client.clone()), json!({"metadata": {"name": "node"}, "spec": spec}))
        .await;
}

/// Creates a claim for one device, and a Pod that uses it. Both have this `name`.
async fn request_device(client: &Client, name: &str) {
    let request = json!({"name": "gpu", "exactly": {"deviceClassName": "gpu"}});
    let claim = json!({"metadata": {"name": name}, "spec": {"devices": {"requests": [request]}}});
    create(Api::<ResourceClaim>::default_namespaced(client.clone()), claim).await;

    let spec = json!({
        "containers": [{"name": "main", "image": "example.com/main"}],
        "resourceClaims": [{"name": "gpu", "resourceClaimName": name}],
        // The Node has no kubelet.
        "tolerations": [{"operator": "Exists"}],
    });
    create(Api::<Pod>::default_namespaced(client.clone()), json!({"metadata": {"name": name}, "spec": spec}))
        .await;
}

/// Waits until the Pod's condition `PodScheduled` has this `status`.
async fn until_scheduled(client: &Client, name: &str, status: &str) {
    let pods = Api::<Pod>::default_namespaced(client.clone());
    eventually(&format!("PodScheduled of {name} is {status}"), TIMEOUT, async || {
        let pod = pods.get(name).await.map_err(|error| error.to_string())?;
        let conditions = pod.status.and_then(|it| it.conditions).unwrap_or_default();
        let has_status = conditions.iter().any(|it| it.type_ == "PodScheduled" && it.status == status);
        has_status.then_some(()).ok_or(format!("{conditions:?}"))
    })
    .await;
}
