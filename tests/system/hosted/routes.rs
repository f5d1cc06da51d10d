//! Tests the ways to expose a control plane, with a real Traefik, real workers and Flannel. It needs root.
//!
//! Run it with `cargo xtask test --suite hosted -- routes::`, which installs Traefik.

mod flannel;
mod load_balancer;
mod shared_gateway;

use std::path::PathBuf;

use management_cluster::{HOSTED_API, ManagementCluster, WorkerOptions, values_for_workers};
use serde_json::json;
use test_harness::hosted::gateway::{PORT, start_traefik};
use test_harness::hosted::{
    Helm, HostedApi, Release, Tenant, TestNodes, WORKER_TIMEOUT, helm_binary, worker_tools,
};
use test_harness::{binary, eventually, free_port, with_slow_polling};

const API: &str = "api.demo.test";
const TUNNEL: &str = "tunnel.demo.test";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_joins_and_is_reached_through_a_router_that_selects_by_host_name() {
    let nodes = TestNodes::own("routes", |it| it.nodes = 1).await;
    with_slow_polling(Box::pin(run(&nodes.cluster))).await;
    nodes.cluster.down().await.unwrap();
}

async fn run(cluster: &ManagementCluster) {
    let tenant = Tenant::new(&cluster.kubeconfig(), "tenant").await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let own = [
        format!("apiServer.externalAddresses={{{API}:{PORT}}}"),
        format!("apiServer.endpointAddresses={{{}}}", HOSTED_API.ip()),
        format!("konnectivity.externalAddress={TUNNEL}"),
        "apiServer.certSANs={*.wild.demo.test}".to_owned(),
        "apiServer.tlsRoute.enabled=true".to_owned(),
        "apiServer.tlsRoute.parentRefs[0].name=shared,apiServer.tlsRoute.parentRefs[0].namespace=default"
            .to_owned(),
    ];
    let values = values_for_workers().into_iter().chain(own).map(|value| format!("--set={value}"));
    let values: Vec<String> =
        std::iter::once(Release::values_file("values-small.yaml")).chain(values).collect();
    let release =
        Release::new(&tenant, &helm, "demo", &values.iter().map(String::as_str).collect::<Vec<_>>());
    let why = release.install_rejected().await;
    assert!(why.contains("Install the Gateway API CRDs"), "{why}");

    let directory = tempfile::tempdir().unwrap();
    let _traefik = start_traefik(cluster, directory.path()).await;
    release.install().await;
    let options = WorkerOptions {
        tools: worker_tools(),
        image_cache: variable("PILOTHOUSE_IMAGE_CACHE"),
        api_port: free_port(),
    };
    let worker = cluster.start_workers(&[1], &options).await.unwrap().remove(0);
    let router = cluster.node_states().remove(0).address;
    worker.execute("sh", ["-c", &format!("echo '{router} {API} {TUNNEL}' >> /etc/hosts")]).await.unwrap();
    let hosted = HostedApi::new(cluster, &tenant, &release, WORKER_TIMEOUT).await;
    let until = async |line: &str| {
        let arguments: Vec<&str> =
            std::iter::once("--namespace=kube-system").chain(line.split(' ')).collect();
        let output = eventually(line, WORKER_TIMEOUT, async || hosted.kubectl(1, &arguments).await).await;
        println!("kubectl {line} succeeded");
        output
    };
    until("get --raw=/readyz --tls-server-name=any.wild.demo.test").await;

    let kubeconfig = tenant.kubeconfig().to_str().unwrap();
    let line = ["join-command", "--release=demo", "--namespace=tenant", "--kubeconfig", kubeconfig];
    let join = eventually("a join command", WORKER_TIMEOUT, async || {
        cluster.outside_exec(binary("pilothouse"), line).await
    });
    let join = join.await.output;
    assert!(join.contains(&format!("{API}:{PORT}")), "the worker must join through the router");
    worker.join(&join).await.unwrap();
    let endpoints = until(
        "get endpointslice kubernetes -n default -o jsonpath={.endpoints[0].addresses[0]}:{.ports[0].port}",
    );
    assert_eq!(endpoints.await, HOSTED_API.to_string());
    // CoreDNS becomes ready only after it has listed Services through the `kubernetes` Service.
    until("wait deployment/coredns --for=jsonpath={.status.readyReplicas} --timeout=8s").await;
    assert!(until("logs deployment/coredns").await.contains("CoreDNS"));

    let ingress = "--set=apiServer.tlsRoute.enabled=false,apiServer.ingress.enabled=true,apiServer.ingress.className=nginx";
    release.change(&[ingress, "--set", &release.consent_to(&[ingress]).await]).await;
    assert_eq!(tenant.kubectl(&["get", "tlsroutes", "--output=name"]).await.unwrap(), "");
    // A new agent needs new connections to the API servers and to konnectivity.
    let before = until("get pods --selector=k8s-app=konnectivity-agent --output=name").await;
    let before = before.trim();
    until(&format!("delete {before} --wait=false")).await;
    until(&format!("wait {before} --for=delete --timeout=8s")).await;
    until("wait pods --selector=k8s-app=konnectivity-agent --for=condition=Ready --timeout=8s").await;
    assert!(until("logs deployment/coredns").await.contains("CoreDNS"));
    the_management_api_is_not_reached_by_its_name(&hosted).await;
}

/// kube-apiserver does not use the tunnel for this one name, so the chart makes it resolve to loopback.
async fn the_management_api_is_not_reached_by_its_name(hosted: &HostedApi<'_>) {
    let webhook = json!({
        "name": "self.example.com",
        "clientConfig": { "url": "https://kubernetes.default.svc/" },
        "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "resources": ["namespaces"], "operations": ["CREATE"] }],
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    });
    let (version, kind) = ("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration");
    let configuration =
        json!({ "apiVersion": version, "kind": kind, "metadata": { "name": "self" }, "webhooks": [webhook] });
    hosted.apply(1, &configuration).await;
    let why = eventually("the webhook fails", WORKER_TIMEOUT, async || {
        hosted.kubectl(1, &["create", "namespace", "probe", "--dry-run=server"]).await.err().ok_or("allowed")
    })
    .await;
    assert!(why.contains("127.0.0.1:443"), "{why}");
}

fn variable(name: &str) -> PathBuf {
    std::env::var_os(name).expect("run `cargo xtask test --suite hosted`").into()
}
