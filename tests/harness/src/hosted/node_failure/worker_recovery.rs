//! Times a new Pod and its Service after the node of the workers' API server has died.

use std::fmt::Debug;
use std::time::Duration;

use base_names::{Component, ports};
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, ListParams, Patch, PatchParams};
use management_cluster::{AGNHOST_IMAGE, HOSTED_API, Worker};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::{placement, until_monitored};
use crate::Build;
use crate::hosted::inspect::{HostedPlane, node_of};
use crate::hosted::test_nodes::TestNodes;
use crate::hosted::workers::{WORKER_TIMEOUT, Workers, with_workers_and_build};

/// The node whose node port is [`HOSTED_API`].
const ENTRY_NODE: u8 = 1;
/// Two kubelets, two kube-proxies and two CoreDNS Pods.
const CLIENTS: usize = 6;
/// The address of cluster DNS in the default Service subnet.
const DNS_ADDRESS: &str = "10.96.0.10";
/// The default port of `agnhost netexec`.
const PORT: u16 = 8080;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// When a new Pod and its Service reached each step.
#[derive(Debug, Clone, Copy)]
pub struct NewPod {
    /// The kubelet has reported that the Pod runs.
    pub runs: Duration,
    /// CoreDNS resolves the Service's name.
    pub resolves: Duration,
    /// The Pod answers at the Service's address, so kube-proxy has its endpoint.
    pub answers: Duration,
}

/// How soon workers work again after the node of their API server has died.
#[derive(Debug, Clone, Copy)]
pub struct WorkerRecovery {
    /// A Pod before the failure, timed from its creation.
    pub healthy: NewPod,
    /// A Pod that is created right after the node's death, timed from the death.
    pub after_failure: NewPod,
    /// From the death until the API servers' Service has no ready endpoint on that node.
    pub left_service: Duration,
}

impl WorkerRecovery {
    /// Installs `build` on new nodes, joins two workers with its `join-command`, and kills the node.
    /// `name` names the management cluster. Takes a few minutes.
    pub async fn measure(name: &str, build: &Build) -> Self {
        let nodes = TestNodes::own(name, |options| options.images = build.images()).await;
        // The outage guard is off, because in a real cluster too few workers lose their API server to
        // start it.
        let values = format!("{},nodes.outageGuard=0s", placement());
        let scenario = async |workers: &Workers<'_>| Box::pin(Self::join_and_kill(workers)).await;
        with_workers_and_build(&nodes, build, &[&values], scenario).await
    }

    /// Like [`Self::measure`], for a release with [`placement`] whose workers have not joined yet.
    /// The node that dies has an etcd follower.
    pub async fn join_and_kill(workers: &Workers<'_>) -> Self {
        let (plane, worker) = (&workers.plane, &workers.machines[0]);
        let node = if node_of(&plane.etcd_leader().await) == 2 { 3 } else { 2 };
        let servers = plane.pods_of(Component::KubeApiserver).await;
        let victim = servers.iter().find(|pod| node_of(pod) == node).expect("an API server on the node");
        let survivor = servers.iter().find(|pod| node_of(pod) != node).expect("a second API server");
        let address = victim.address.as_deref().expect("the Pod has an IP");

        pin_node_port(plane, address).await;
        workers.join_all().await;
        until_monitored(plane).await;
        let (client, _endpoint) = plane.client_of(survivor).await;
        let healthy = NewPod::start(&client, worker, "before", Instant::now()).await;
        println!("before the failure: {healthy:.1?}");
        assert_connected_to(plane, address);
        // Open connections keep their destination, and kube-proxy routes the new ones.
        plane.cluster.node_exec(ENTRY_NODE, "nft", ["delete table ip pin"]).await.unwrap();

        let died = Instant::now();
        plane.cluster.kill_node(node).await.unwrap();
        let (after_failure, left_service) =
            tokio::join!(NewPod::start(&client, worker, "after", died), async {
                until_out_of_service(plane, address).await;
                died.elapsed()
            });
        println!(
            "after the failure: {after_failure:.1?}; the node left the Service after {left_service:.1?}"
        );
        Self { healthy, after_failure, left_service }
    }
}

impl NewPod {
    /// Returns when all steps were complete.
    #[must_use]
    pub fn total(&self) -> Duration {
        self.runs.max(self.resolves).max(self.answers)
    }

    /// Creates a Pod on `worker`, and polls its Service from there. `kubectl exec` would also wait for
    /// the tunnel.
    async fn start(client: &kube::Client, worker: &Worker, name: &str, began: Instant) -> Self {
        let metadata = json!({"name": name, "labels": {"app": name}});
        let pod = Patch::Apply(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": metadata,
            "spec": {
                "nodeSelector": {"kubernetes.io/hostname": worker.name()},
                "containers": [{"name": "web", "image": AGNHOST_IMAGE, "args": ["netexec"]}],
            },
        }));
        let service = Patch::Apply(json!({
            "apiVersion": "v1", "kind": "Service", "metadata": metadata,
            "spec": {"selector": {"app": name}, "ports": [{"port": PORT}]},
        }));
        let pods = Api::<Pod>::namespaced(client.clone(), "default");
        let services = Api::<Service>::namespaced(client.clone(), "default");
        let apply = PatchParams::apply("test");
        poll("the Pod is created", async || pods.patch(name, &apply, &pod).await).await;
        let created =
            poll("the Service is created", async || services.patch(name, &apply, &service).await).await;
        let address = created.spec.and_then(|spec| spec.cluster_ip).expect("the Service has an address");

        let runs = async {
            poll("the Pod runs", async || {
                let status = pods.get(name).await.map_err(|error| error.to_string())?.status;
                let phase = status.and_then(|status| status.phase).unwrap_or_default();
                if phase == "Running" { Ok(()) } else { Err(phase) }
            })
            .await;
            began.elapsed()
        };
        let until_succeeds = async |script: &str| {
            poll(script, async || worker.execute("sh", ["-c", script]).await).await;
            began.elapsed()
        };
        let host = format!("{name}.default.svc.cluster.local");
        let lookup = format!("dig +short +time=1 +tries=1 @{DNS_ADDRESS} {host} | grep -x {address}");
        let request = format!(
            "curl -sS --noproxy '*' --max-time 0.5 http://{address}:{PORT}/hostname | grep -x {name}"
        );
        let (runs, resolves, answers) = tokio::join!(runs, until_succeeds(&lookup), until_succeeds(&request));
        Self { runs, resolves, answers }
    }
}

/// Sends new connections of workers to the API server at `address`, ahead of kube-proxy's rules.
async fn pin_node_port(plane: &HostedPlane<'_>, address: &str) {
    let (node_port, port) = (HOSTED_API.port(), ports::KUBE_APISERVER);
    let rules = format!(
        "add table ip pin; \
         add chain ip pin inbound {{ type nat hook prerouting priority -110; }}; \
         add rule ip pin inbound tcp dport {node_port} dnat to {address}:{port}; \
         add chain ip pin outbound {{ type nat hook postrouting priority 90; }}; \
         add rule ip pin outbound meta l4proto tcp ct original proto-dst {node_port} masquerade"
    );
    plane.cluster.node_exec(ENTRY_NODE, "nft", [rules]).await.unwrap();
}

/// Asserts that all open connections through the node port lead to `address`. Workers have no other
/// route to an API server.
fn assert_connected_to(plane: &HostedPlane<'_>, address: &str) {
    let network = plane.cluster.node_network(ENTRY_NODE).unwrap();
    let table = std::fs::read_to_string(network.with_file_name("../net/nf_conntrack")).unwrap();
    let node_port = format!(" dport={} ", HOSTED_API.port());
    let open: Vec<&str> =
        table.lines().filter(|line| line.contains("ESTABLISHED") && line.contains(&node_port)).collect();
    // The source of an entry's reply direction is the translated destination.
    let server = format!(" src={address} ");
    assert!(open.len() >= CLIENTS && open.iter().all(|line| line.contains(&server)), "{address}: {open:#?}");
    println!("all {} connections of the workers lead to {address}", open.len());
}

async fn until_out_of_service(plane: &HostedPlane<'_>, address: &str) {
    let service = plane.release.objects().component(Component::KubeApiserver);
    let labeled = ListParams::default().labels(&format!("kubernetes.io/service-name={service}"));
    let slices = plane.release.tenant().objects::<EndpointSlice>();
    poll("the dead API server leaves the Service", async || {
        let listed = slices.list(&labeled).await.map_err(|error| error.to_string())?;
        let endpoints = listed.into_iter().flat_map(|slice| slice.endpoints);
        let ready: Vec<String> =
            endpoints.filter_map(|it| it.conditions?.ready?.then_some(it.addresses)).flatten().collect();
        if ready.iter().any(|it| it == address) { Err(format!("{ready:?}")) } else { Ok(()) }
    })
    .await;
}

/// Like [`crate::eventually`], with a short, fixed pause, because the wait is measured.
async fn poll<T: Debug, E: Debug>(what: &str, mut check: impl AsyncFnMut() -> Result<T, E>) -> T {
    let deadline = Instant::now() + WORKER_TIMEOUT;
    loop {
        match timeout(ATTEMPT_TIMEOUT, Box::pin(check())).await {
            Ok(Ok(found)) => return found,
            seen => assert!(Instant::now() < deadline, "{what}: not within {WORKER_TIMEOUT:?}: {seen:?}"),
        }
        sleep(POLL_INTERVAL).await;
    }
}
