//! Tests the chart's network policies on nodes where Cilium enforces them.
//!
//! The control plane must become and stay ready, and only the intended connections may succeed.

mod port_matrix;
mod probe_pod;

use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use port_matrix::{Access, ETCD_METRICS, PortMatrix};
use probe_pod::{PROBE_PORT, ProbePod};
use serde_json::json;
use test_harness::hosted::{
    Helm, HostedPlane, Release, Tenant, TestNodes, chart, helm_binary, node_options, with_release_on,
};
use tokio::time::Instant;

const HA_PODS: usize = 14;
const TIMEOUT: Duration = Duration::from_secs(240);
/// The `role` label of Pods that may read metrics.
const SCRAPER: &str = "scraper";
/// The namespace that may use the API when access is restricted.
const OTHER_NAMESPACE: &str = "elsewhere";

/// One Pod per component, without a cloud controller manager.
const SMALL_PODS: usize = 7;
const API_ACCESS: Access = Access { api: true, metrics: false };
const NO_ACCESS: Access = Access { api: false, metrics: false };

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 3 minutes"]
async fn policies_allow_only_the_intended_connections() {
    let nodes = TestNodes::own("policies", node_options::enforce_policies).await;
    Box::pin(policies_are_enforced(&nodes)).await;
    let metrics = format!(
        r#"--set-json=networkPolicies.metricsFrom=[{{"podSelector":{{"matchLabels":{{"role":"{SCRAPER}"}}}}}}]"#
    );
    let etcd_metrics = format!("--set=etcd.metricsPort={ETCD_METRICS}");
    let values = [&Release::values_file("values-ha.yaml"), metrics.as_str(), &etcd_metrics];
    with_release_on(nodes, &values, HA_PODS, async |plane, tenant| {
        let clients = ClientPods::create(plane, tenant).await;
        Box::pin(check_default_policies(plane, &clients)).await;
        Box::pin(check_all_policies(plane, tenant, &clients)).await;
    })
    .await;
}

/// Checks that a test policy blocks a Pod exactly while the policy exists. Otherwise the blocked
/// connections below could have any cause.
async fn policies_are_enforced(nodes: &TestNodes) {
    let client = test_harness::client(&nodes.cluster.kubeconfig()).await;
    test_harness::create_namespace(&client, "trial").await;
    let (one, other) = (
        ProbePod::new(&nodes.cluster, &client, "trial", "one").await,
        ProbePod::new(&nodes.cluster, &client, "trial", "other").await,
    );
    one.until_reaches(&other.address(), PROBE_PORT).await;
    let policies: Api<NetworkPolicy> = Api::namespaced(client, "trial");
    let deny_ingress = json!({
        "metadata": {"name": "deny-ingress"},
        "spec": {"podSelector": {"matchLabels": {"role": "other"}}, "policyTypes": ["Ingress"]},
    });
    let deny_ingress: NetworkPolicy = serde_json::from_value(deny_ingress).unwrap();
    policies.create(&PostParams::default(), &deny_ingress).await.unwrap();
    one.until_blocked(&other.address(), PROBE_PORT).await;
    other.until_reaches(&one.address(), PROBE_PORT).await;
    policies.delete("deny-ingress", &DeleteParams::default()).await.unwrap();
    one.until_reaches(&other.address(), PROBE_PORT).await;
    println!("network policies are enforced");
}

/// Client Pods that are not part of the control plane.
struct ClientPods {
    /// In the release's namespace, without a label that any policy selects.
    unrelated: ProbePod,
    /// In another namespace.
    other_namespace: ProbePod,
    /// Allowed to read metrics.
    scraper: ProbePod,
}

impl ClientPods {
    async fn create(plane: &HostedPlane<'_>, tenant: &Tenant) -> Self {
        let client = tenant.administrator();
        test_harness::create_namespace(client, OTHER_NAMESPACE).await;
        let own = tenant.namespace();
        Self {
            unrelated: ProbePod::new(plane.cluster, client, own, "unrelated").await,
            other_namespace: ProbePod::new(plane.cluster, client, OTHER_NAMESPACE, "other-namespace").await,
            scraper: ProbePod::new(plane.cluster, client, own, SCRAPER).await,
        }
    }

    fn all(&self, other_namespace: Access, others: Access) -> [(&ProbePod, Access); 3] {
        let scraper = Access { metrics: true, ..others };
        [(&self.unrelated, others), (&self.other_namespace, other_namespace), (&self.scraper, scraper)]
    }
}

/// Tests the defaults: every Pod may reach the API servers, and only scrapers may read metrics.
async fn check_default_policies(plane: &HostedPlane<'_>, clients: &ClientPods) {
    nothing_restarted(plane.release).await;
    let matrix = PortMatrix::of(plane.release).await;
    matrix.assert_listening(plane.cluster).await;
    matrix.check_access(plane.cluster, &clients.all(API_ACCESS, API_ACCESS), API_ACCESS).await;
    clients.other_namespace.uses_the_api(plane.hosted).await;
    clients.unrelated.uses_the_api(plane.hosted).await;
    helm_test_passes(plane).await;
}

/// Tests all policies: only one namespace may reach the API servers, and egress is restricted.
async fn check_all_policies(plane: &HostedPlane<'_>, tenant: &Tenant, clients: &ClientPods) {
    let inside = ProbePod::of_pod(plane.cluster, &plane.pods_of(Component::KubeScheduler).await[0]);
    let (dns, dns_port) = first_endpoint(tenant, "kube-system", "kube-dns").await;
    inside.until_reaches(&clients.unrelated.address(), PROBE_PORT).await;
    inside.until_reaches(&dns, dns_port).await;

    let mut values = vec![
        format!(
            "--set-json=networkPolicies.apiServerFrom={}",
            json!([{"namespaceSelector": {"matchLabels": {
                "kubernetes.io/metadata.name": OTHER_NAMESPACE,
            }}}])
        ),
        "--set=networkPolicies.egress.enabled=true".to_owned(),
        egress_to_the_management_api(tenant).await,
    ];
    upgrade(plane, &values).await;
    inside.until_blocked(&clients.unrelated.address(), PROBE_PORT).await;
    // Policies match the DNS Pod's port, which is not 53 in this cluster.
    inside.until_blocked(&dns, dns_port).await;

    values.push(format!("--set-json=networkPolicies.egress.dnsPorts=[{dns_port}]"));
    upgrade(plane, &values).await;
    inside.until_reaches(&dns, dns_port).await;

    check_restricted_api_access(plane, clients).await;
    helm_test_passes(plane).await;

    replace_one_pod_per_component(plane).await;
    nothing_restarted(plane.release).await;
    check_restricted_api_access(plane, clients).await;
    assert!(
        !inside.reaches(&clients.unrelated.address(), PROBE_PORT).await,
        "egress to an unrelated Pod is allowed again"
    );

    check_second_release(plane, tenant, &values).await;
}

/// Installs a second release in the same namespace, with all policies from the start. It must
/// become ready, and the two releases must not reach each other.
async fn check_second_release(plane: &HostedPlane<'_>, tenant: &Tenant, values: &[String]) {
    let small = Release::values_file("values-small.yaml");
    let etcd_metrics = format!("--set=etcd.metricsPort={ETCD_METRICS}");
    let mut arguments = vec![small.as_str(), etcd_metrics.as_str(), "--set=etcd.quota=512Mi"];
    arguments.extend(values.iter().map(String::as_str));
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let other = Release::new(tenant, &helm, "other", &arguments);
    other.install().await;
    let took = other.until_ready(SMALL_PODS, TIMEOUT).await;
    println!("a small control plane with all policies was ready after {took:.1?}");
    nothing_restarted(&other).await;
    let both = [PortMatrix::of(plane.release).await, PortMatrix::of(&other).await];
    for (matrix, neighbors) in [(&both[0], &both[1]), (&both[1], &both[0])] {
        let neighbors = neighbors.own_probes(plane.cluster);
        let neighbors: Vec<_> = neighbors.iter().map(|neighbor| (neighbor, NO_ACCESS)).collect();
        matrix.check_access(plane.cluster, &neighbors, NO_ACCESS).await;
    }
}

/// Returns the Helm argument that allows egress to the management cluster's API server.
pub(crate) async fn egress_to_the_management_api(tenant: &Tenant) -> String {
    let (address, port) = first_endpoint(tenant, "default", "kubernetes").await;
    let rules = json!([{
        "to": [{"ipBlock": {"cidr": format!("{address}/32")}}],
        "ports": [{"protocol": "TCP", "port": port}],
    }]);
    format!("--set-json=networkPolicies.egress.to={rules}")
}

async fn upgrade(plane: &HostedPlane<'_>, values: &[String]) {
    let values: Vec<&str> = values.iter().map(String::as_str).collect();
    plane.release.upgrade(&chart(), &values).await;
}

async fn helm_test_passes(plane: &HostedPlane<'_>) {
    let reported = plane.release.test().await;
    assert!(reported.succeeded, "{}{}", reported.output, reported.errors);
}

async fn check_restricted_api_access(plane: &HostedPlane<'_>, clients: &ClientPods) {
    let matrix = PortMatrix::of(plane.release).await;
    matrix.check_access(plane.cluster, &clients.all(API_ACCESS, NO_ACCESS), NO_ACCESS).await;
    clients.other_namespace.uses_the_api(plane.hosted).await;
}

/// Replaces one Pod of each component at once, as a node failure would.
async fn replace_one_pod_per_component(plane: &HostedPlane<'_>) {
    let started = Instant::now();
    let mut victims = Vec::new();
    for component in Component::ALL {
        victims.extend(plane.pods_of(component).await.into_iter().next());
    }
    let namespace = format!("--namespace={}", plane.release.namespace());
    for victim in &victims {
        let line = ["delete", "pod", &victim.name, &namespace, "--wait=false"];
        plane.cluster.kubectl(line).await.unwrap();
    }
    for victim in &victims {
        plane.until_gone(victim, TIMEOUT).await;
    }
    plane.until_healthy(TIMEOUT).await;
    println!("{} Pods, one of each component, were replaced in {:.1?}", victims.len(), started.elapsed());
}

/// Returns the address and port of a Service's first endpoint.
pub(crate) async fn first_endpoint(tenant: &Tenant, namespace: &str, service: &str) -> (String, u16) {
    let slices: Api<EndpointSlice> = Api::namespaced(tenant.administrator().clone(), namespace);
    let of_service = ListParams::default().labels(&format!("kubernetes.io/service-name={service}"));
    let slice = slices.list(&of_service).await.unwrap().items.remove(0);
    let address = slice.endpoints[0].addresses[0].clone();
    let ports = slice.ports.unwrap();
    let tcp = ports.iter().find(|port| port.protocol.as_deref() == Some("TCP")).expect("a TCP port");
    (address, u16::try_from(tcp.port.unwrap()).unwrap())
}

/// Checks that no policy blocked a kubelet probe or made a supervisor's wait time out.
async fn nothing_restarted(release: &Release<'_>) {
    let pods = release.pods().await;
    let restarted: Vec<_> = pods.iter().filter(|pod| pod.restarts > 0).collect();
    assert!(restarted.is_empty(), "{restarted:?}");
    assert!(pods.iter().all(|pod| pod.ready), "{pods:?}");
}
