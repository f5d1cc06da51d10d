//! Opens connections from a Pod's network namespace, so that the Pod's policies apply to them.

use std::time::Duration;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, PostParams};
use management_cluster::ManagementCluster;
use serde_json::json;
use test_harness::hosted::{HostedApi, PodView, pod_view};
use test_harness::{NetworkNamespace, eventually};
use tokio::net::TcpStream;

/// The port on which a probe Pod accepts connections. The Pod runs `CoreDNS` on this port.
pub(crate) const PROBE_PORT: u16 = 1054;
/// The time for a Pod to start and for all nodes to learn its identity.
const TIMEOUT: Duration = Duration::from_secs(90);
/// A dropped SYN is retransmitted after one and three seconds.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(3500);

/// A Pod and its network namespace.
pub(crate) struct ProbePod {
    pub(crate) pod: PodView,
    network: NetworkNamespace,
}

impl ProbePod {
    /// Creates a Pod whose `role` label is its name.
    pub(crate) async fn new(
        cluster: &ManagementCluster,
        client: &kube::Client,
        namespace: &str,
        name: &str,
    ) -> Self {
        let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
        let pod = specification(name, &dns_image(client).await);
        pods.create(&PostParams::default(), &pod).await.unwrap();
        let pod = eventually(&format!("{name} runs"), TIMEOUT, async || {
            let view = pod_view(&pods, name).await;
            if view.ready { Ok(view) } else { Err(view) }
        })
        .await;
        Self::of_pod(cluster, &pod)
    }

    /// Uses an existing Pod.
    pub(crate) fn of_pod(cluster: &ManagementCluster, pod: &PodView) -> Self {
        Self { pod: pod.clone(), network: NetworkNamespace::of_pod(cluster, pod) }
    }

    pub(crate) fn address(&self) -> String {
        self.pod.address.clone().expect("the Pod has an IP")
    }

    pub(crate) async fn until_reaches(&self, address: &str, port: u16) {
        self.until(address, port, true).await;
    }

    pub(crate) async fn until_blocked(&self, address: &str, port: u16) {
        self.until(address, port, false).await;
    }

    async fn until(&self, address: &str, port: u16, wanted: bool) {
        let word = if wanted { "reaches" } else { "does not reach" };
        eventually(&format!("{} {word} {address}:{port}", self.pod.name), TIMEOUT, async || {
            if self.reaches(address, port).await == wanted { Ok(()) } else { Err(()) }
        })
        .await;
    }

    pub(crate) async fn reaches(&self, address: &str, port: u16) -> bool {
        self.network.run(is_open(format!("{address}:{port}"))).await
    }

    /// Sends an API request through the Service, as the administrator.
    pub(crate) async fn uses_the_api(&self, hosted: &HostedApi<'_>) {
        let configuration = hosted.configuration().await;
        let request = async move {
            let client = kube::Client::try_from(configuration)?;
            client.apiserver_version().await
        };
        let version = self.network.run(request).await.expect("the API answers");
        println!("{} talks to {}", self.pod.name, version.git_version);
    }
}

/// Returns whether a TCP connection succeeds from the current network namespace.
pub(crate) async fn is_open(address: String) -> bool {
    matches!(tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}

/// Returns the cluster DNS image, which is present on every node and keeps running.
async fn dns_image(client: &kube::Client) -> String {
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), "kube-system");
    let pod = deployments.get("coredns").await.unwrap().spec.unwrap().template.spec.unwrap();
    pod.containers[0].image.clone().unwrap()
}

fn specification(name: &str, image: &str) -> Pod {
    let port = format!("-dns.port={PROBE_PORT}");
    serde_json::from_value(json!({
        "metadata": {"name": name, "labels": {"role": name}},
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": false,
            "securityContext": {
                "runAsNonRoot": true, "runAsUser": 65532, "seccompProfile": {"type": "RuntimeDefault"},
            },
            "containers": [{
                "name": "listens",
                "image": image,
                "args": [port],
                "readinessProbe": {"tcpSocket": {"port": PROBE_PORT}, "periodSeconds": 1},
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            }],
        },
    }))
    .unwrap()
}
