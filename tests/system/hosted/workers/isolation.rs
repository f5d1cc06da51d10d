//! Nothing that the administrator of a hosted cluster configures makes its API servers connect to
//! the management network.
//!
//! A harmless page is served at an address of the management cluster's Pod subnet, which the hosted
//! cluster uses too. Each way to name that address has its own port, and connections are counted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use test_harness::hosted::samples::{api_service, webhook_configuration};
use test_harness::hosted::{WORKER_TIMEOUT, Workers};
use test_harness::{NetworkNamespace, eventually};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

/// The gateway of the Pods on the management cluster's first node.
const ADDRESS: &str = "10.244.1.1";
const PAGE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nmanagement";
/// The name of the namespace and of all objects.
const NAME: &str = "outward";

/// The ways in which a tenant can name an address. With `--enable-aggregator-routing`, the API
/// server rejects Services of type `ExternalName`.
pub(super) const WAYS: [&str; 6] =
    ["pod-proxy", "service-proxy", "node-proxy", "webhook-service", "webhook-url", "api-service"];

/// One page for each of [`WAYS`]. They are served until this value is dropped.
pub(super) struct ManagementPages {
    pages: Vec<Page>,
    _network: NetworkNamespace,
}

struct Page {
    way: &'static str,
    port: u16,
    reached: Arc<AtomicBool>,
}

impl ManagementPages {
    pub(super) async fn serve(workers: &Workers<'_>) -> Self {
        let network = NetworkNamespace::enter(workers.plane.cluster, 1);
        let mut pages = Vec::new();
        for way in WAYS {
            pages.push(network.run(Page::serve(way)).await);
        }
        Self { pages, _network: network }
    }

    /// Tries every way, and returns those that led to a connection.
    pub(super) async fn reached_by(&self, workers: &Workers<'_>) -> Vec<&'static str> {
        self.create_targets(workers).await;
        for page in &self.pages {
            page.request(workers).await;
        }
        let reached = self.pages.iter().filter(|page| page.reached.load(Ordering::SeqCst));
        reached.map(|page| page.way).collect()
    }

    /// Creates a Pod that never runs but has the address, and a Service that leads there.
    async fn create_targets(&self, workers: &Workers<'_>) {
        let object = |kind: &str, name: &str, spec: Value| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": NAME}, "spec": spec});
        let ports: Vec<_> =
            self.pages.iter().map(|page| json!({"name": page.way, "port": page.port})).collect();
        workers.apply(&[json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAME}})]).await;
        workers.until(&["--namespace", NAME, "get", "serviceaccount/default"]).await;
        let pod = json!({"schedulerName": "none", "containers": [{"name": "none", "image": "none"}]});
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"name": NAME, "namespace": NAME, "labels": {"kubernetes.io/service-name": NAME}},
            "addressType": "IPv4", "ports": ports,
            "endpoints": [{
                "addresses": [ADDRESS], "conditions": {"ready": true},
                "targetRef": {"kind": "Pod", "namespace": NAME, "name": NAME},
            }],
        });
        let service = object("Service", NAME, json!({"ports": ports}));
        workers.apply(&[object("Pod", NAME, pod), service, slice]).await;
        set_status(workers, "pod", json!({"podIP": ADDRESS, "podIPs": [{"ip": ADDRESS}]})).await;
    }
}

impl Page {
    async fn serve(way: &'static str) -> Self {
        let listener = TcpListener::bind((ADDRESS, 0)).await.unwrap();
        let page = Self { way, port: listener.local_addr().unwrap().port(), reached: Arc::default() };
        let reached = Arc::clone(&page.reached);
        tokio::spawn(async move {
            while let Ok((mut connection, _)) = listener.accept().await {
                reached.store(true, Ordering::SeqCst);
                let _client_left = connection.write_all(PAGE).await;
            }
        });
        page
    }

    /// Makes the API server dial the page, and waits until it has got the page or failed to dial.
    async fn request(&self, workers: &Workers<'_>) {
        let (way, port) = (self.way, self.port);
        let service = json!({"namespace": NAME, "name": NAME, "port": port});
        let get = async |path: String| self.until_dialed(workers, &["get", "--raw", &path]).await;
        match way {
            "pod-proxy" => get(format!("/api/v1/namespaces/{NAME}/pods/{NAME}:{port}/proxy/")).await,
            "service-proxy" => get(format!("/api/v1/namespaces/{NAME}/services/{NAME}:{way}/proxy/")).await,
            "node-proxy" => {
                workers
                    .apply(&[json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": NAME}})])
                    .await;
                set_status(
                    workers,
                    "node",
                    json!({"addresses": [{"type": "InternalIP", "address": ADDRESS}]}),
                )
                .await;
                get(format!("/api/v1/nodes/{NAME}:{port}/proxy/")).await;
                workers.kubectl(&["delete", "node", NAME]).await.unwrap();
            }
            "webhook-service" => self.call_webhook(workers, json!({"service": service})).await,
            "webhook-url" => {
                self.call_webhook(workers, json!({"url": format!("https://{ADDRESS}:{port}")})).await;
            }
            _ => {
                workers.apply(&[api_service("outward.pilothouse.test", &service)]).await;
                let object = "apiservice/v1beta1.outward.pilothouse.test";
                let failed = "--for=jsonpath={.status.conditions[0].reason}=FailedDiscoveryCheck";
                workers.until(&["wait", object, failed, "--timeout=30s"]).await;
                workers.kubectl(&["delete", object]).await.unwrap();
            }
        }
    }

    async fn call_webhook(&self, workers: &Workers<'_>, client: Value) {
        let namespace = json!({"key": "kubernetes.io/metadata.name", "operator": "In", "values": [NAME]});
        workers.apply(&[webhook_configuration(self.way, &client, "configmaps", &namespace)]).await;
        self.until_dialed(workers, &["--namespace", NAME, "create", "configmap", NAME, "--dry-run=server"])
            .await;
        workers.kubectl(&["delete", "mutatingwebhookconfiguration", self.way]).await.unwrap();
    }

    /// Other errors, and the success of a request that no webhook has seen yet, prove nothing.
    async fn until_dialed(&self, workers: &Workers<'_>, line: &[&str]) {
        let dialing = format!("dialing {ADDRESS}:{}", self.port);
        eventually(&format!("{} dials", self.way), WORKER_TIMEOUT / 4, async || {
            let result = workers.kubectl(line).await;
            let failed_in_tunnel = result.as_ref().is_err_and(|error| error.contains(&dialing));
            if failed_in_tunnel || self.reached.load(Ordering::SeqCst) { Ok(()) } else { Err(result) }
        })
        .await;
    }
}

async fn set_status(workers: &Workers<'_>, kind: &str, status: Value) {
    let patch = json!({"status": status}).to_string();
    let line =
        ["--namespace", NAME, "patch", kind, NAME, "--subresource=status", "--type=merge", "--patch", &patch];
    workers.kubectl(&line).await.unwrap();
}
