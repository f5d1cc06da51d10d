//! Workers behind NAT join with kubeadm and run Pods. The API servers reach them only through the
//! tunnel.

mod api_outage;
mod ca_rotation;
mod isolation;
mod log_stream;
mod workloads;

use std::time::Duration;

use base_names::Component;
use futures_util::future::try_join_all;
use isolation::ManagementPages;
use log_stream::LogStream;
use test_harness::hosted::samples::Samples;
use test_harness::hosted::upstream_tests::{Run, conformance_tests};
use test_harness::hosted::{TestNodes, WORKER_TIMEOUT, Workers, with_workers, worker_tools};
use test_harness::{NetworkNamespace, eventually};
use tokio::net::TcpStream;
use tokio::time::Instant;

/// Shortens each restart of an API server.
const QUICK_SHUTDOWN: [&str; 2] = ["apiServer.shutdown.delay=8s", "apiServer.shutdown.watchGracePeriod=8s"];
const KUBELET_PORT: u16 = 10250;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_workers_behind_nat_run_workloads() {
    let nodes = TestNodes::own("workers", |it| it.nodes = 1).await;
    let lifetimes = log_stream::values();
    let values: Vec<_> = lifetimes.iter().map(String::as_str).chain(QUICK_SHUTDOWN).collect();

    with_workers(&nodes, &values, async |workers| {
        let started = Instant::now();
        let passed = |step: &str| println!("{:>4.0?}: {step}", started.elapsed());

        join_with_both_commands(workers).await;
        assert_no_route_to_workers(workers).await;
        passed("two workers joined");

        let samples = Samples::generate();
        workloads::start(workers, &samples).await;
        let stream = LogStream::follow(workers).await;
        workloads::assert_services_work(workers).await;
        workloads::assert_kubectl_reaches_pods(workers).await;
        passed("DNS, Services, logs, exec, cp and port-forward");

        let pages = ManagementPages::serve(workers).await;
        assert_eq!(pages.reached_by(workers).await, [""; 0], "requests reached the management network");
        passed("no request of the tenant reached the management network");

        workers.apply(&samples.registrations).await;
        workloads::until_extensions_work(workers).await;
        passed("an admission webhook and an aggregated API");

        stream.assert_survives_renewals(workers).await;
        passed("`kubectl logs -f` survived the renewal of certificates");

        upgrade_node(workers).await;
        passed("`kubeadm upgrade node`");

        drop(pages);
        cold_start(workers).await;
        passed("a cold start with a webhook that fails closed");

        without_tunnel(workers).await;
        passed("without the tunnel, logs fail and the management network is exposed");
    })
    .await;
}

/// The API servers learn of new konnectivity servers through DNS, which caches for 30 s.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollout_of_the_tunnel_fails_no_request() {
    let nodes = TestNodes::shared(1).await;
    with_workers(&nodes, &[], async |workers| {
        workers.join_all().await;
        let path = format!("--raw=/api/v1/nodes/{}/proxy/healthz", workers.machines[0].name());
        workers.until(&["get", &path]).await;

        let mut sent = 0;
        let requests = async {
            let mut pace = tokio::time::interval(Duration::from_millis(500));
            loop {
                pace.tick().await;
                sent += 1;
                if let Err(error) = workers.kubectl(&["get", &path, "--request-timeout=10s"]).await {
                    return error;
                }
            }
        };
        tokio::select! {
            error = Box::pin(requests) => panic!("{error}"),
            () = Box::pin(workers.plane.roll(Component::Konnectivity, WORKER_TIMEOUT)) => {}
        }

        workers.kubectl(&["get", &path]).await.unwrap();
        println!("none of {sent} requests failed");
    })
    .await;
    nodes.finish().await;
}

/// The conformance tests in which the API server connects to a kubelet or a Pod.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: builds e2e.test"]
async fn upstream_tests_of_the_path_to_nodes_pass() {
    let parts = [
        "AdmissionWebhook",
        "ConversionWebhook",
        "Aggregator",
        "Proxy version",
        "over websockets",
        "Kubectl logs",
    ];
    let mut names = conformance_tests().await;
    names.retain(|name| parts.iter().any(|part| name.contains(part)));
    assert_eq!(names.len(), 31, "{names:#?}");

    let nodes = TestNodes::shared(1).await;
    with_workers(&nodes, &[], async |workers| {
        workers.join_all().await;
        let (kubeconfig, log) = (workers.kubeconfig(), tempfile::NamedTempFile::new().unwrap());
        let run =
            Run { kubeconfig: &kubeconfig, parallel: 3, timeout: Duration::from_secs(900), log: log.path() };

        let mut failed = run.tests(&names).await;
        failed.retain(|outcome| !outcome.passed());
        assert!(failed.is_empty(), "{}\n{failed:#?}", std::fs::read_to_string(&log).unwrap());
    })
    .await;
    nodes.finish().await;
}

/// The first worker uses `pilothouse join-command`, and the second `kubeadm token create`.
async fn join_with_both_commands(workers: &Workers<'_>) {
    let kubeconfig = workers.plane.hosted.kubeconfig();
    let create = ["token", "create", "--print-join-command", "--kubeconfig", kubeconfig.to_str().unwrap()];
    let of_kubeadm =
        workers.plane.cluster.outside_exec(worker_tools().join("kubeadm"), create).await.unwrap();
    let lines = [workers.join_command().await, of_kubeadm.output];
    try_join_all(workers.machines.iter().zip(&lines).map(|(worker, line)| worker.join(line))).await.unwrap();
    workers.until_add_ons_ready().await;
}

/// Without this, the other checks would also pass without a tunnel.
async fn assert_no_route_to_workers(workers: &Workers<'_>) {
    let api_server = workers.plane.pods_of(Component::KubeApiserver).await.remove(0);
    let network = NetworkNamespace::of_pod(workers.plane.cluster, &api_server);
    for worker in &workers.machines {
        let kubelet = (worker.address(), KUBELET_PORT);
        // The hub limits the rate of its ICMP errors, so an attempt may also time out.
        let connect =
            async move { tokio::time::timeout(Duration::from_secs(3), TcpStream::connect(kubelet)).await };
        assert!(!matches!(network.run(connect).await, Ok(Ok(_))), "{kubelet:?} is reachable");
    }
}

/// A changed overlay reaches the kubelet through `kubeadm upgrade node`.
async fn upgrade_node(workers: &Workers<'_>) {
    workers.set("nodes.kubeletConfiguration.containerLogMaxFiles=7").await;
    eventually("kubelet-config has the overlay", WORKER_TIMEOUT, async || {
        let line = ["--namespace=kube-system", "get", "configmap/kubelet-config", "--output=yaml"];
        let stored = workers.kubectl(&line).await?;
        if stored.contains("containerLogMaxFiles") { Ok(()) } else { Err(stored) }
    })
    .await;
    let worker = &workers.machines[0];
    worker.kubeadm("kubeadm upgrade node").await.unwrap();
    worker.restart_kubelet().await.unwrap();
    let running =
        workers.until(&["get", &format!("--raw=/api/v1/nodes/{}/proxy/configz", worker.name())]).await;
    assert!(running.contains(r#""containerLogMaxFiles":7"#), "{running}");
}

/// Cuts the power of the control plane and the workers. The webhook needs the tunnel, and the agents
/// need the API server.
async fn cold_start(workers: &Workers<'_>) {
    let cluster = workers.plane.cluster;
    cluster.kill_node(1).await.unwrap();
    try_join_all(workers.machines.iter().map(async |worker| worker.kill().await)).await.unwrap();
    let booted = try_join_all(workers.machines.iter().map(async |worker| worker.boot().await));
    tokio::try_join!(cluster.revive_node(1), booted).unwrap();
    workers.plane.until_healthy(WORKER_TIMEOUT).await;
    workloads::until_extensions_work(workers).await;
    workers.until_add_ons_ready().await;
    workloads::assert_services_work(workers).await;
}

/// Shows that the checks of logs and of isolation can fail.
async fn without_tunnel(workers: &Workers<'_>) {
    let registrations =
        ["mutatingwebhookconfiguration/samples", "apiservice/v1beta1.external.metrics.k8s.io"];
    workers.until(&[&["delete"], registrations.as_slice()].concat()).await;
    let consent = workers.plane.release.consent_to(&["--set=konnectivity.enabled=false"]).await;
    workers.set(&format!("konnectivity.enabled=false,{consent}")).await;
    let failure = workers.kubectl(&["--namespace=samples", "logs", "deployment/web"]).await.unwrap_err();
    assert!(failure.contains("dial tcp") && failure.contains(&format!(":{KUBELET_PORT}")), "{failure}");
    let pages = ManagementPages::serve(workers).await;
    assert_eq!(pages.reached_by(workers).await, isolation::WAYS);
}
