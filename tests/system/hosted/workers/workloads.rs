//! What users do with a cluster: Services, DNS, kubectl's streams, webhooks and aggregated APIs.

use base_process::{Output, Spawn};
use test_harness::hosted::samples::{AGGREGATED_PATH, NAMESPACE, PORT, Samples, WEBHOOK_LABEL};
use test_harness::hosted::{WORKER_TIMEOUT, Workers};
use test_harness::{component, eventually, free_port};

/// Starts the samples, and waits until their Pods are Ready.
pub(super) async fn start(workers: &Workers<'_>, samples: &Samples) {
    workers.apply(&samples.workloads).await;
    until_ready(workers).await;
}

pub(super) async fn until_ready(workers: &Workers<'_>) {
    workers.until(&["--namespace", NAMESPACE, "rollout", "status", "deployments", "--timeout=30s"]).await;
}

/// Returns the names of the web server's Pods, which are on different workers.
pub(super) async fn web_pods(workers: &Workers<'_>) -> [String; 2] {
    let line = [
        "--namespace",
        NAMESPACE,
        "get",
        "pods",
        "--selector=app=web",
        "--output=jsonpath={..metadata.name}",
    ];
    let names = workers.kubectl(&line).await.unwrap();
    names.split(' ').map(str::to_owned).collect::<Vec<_>>().try_into().unwrap()
}

/// Each Pod reaches the Pod on the other worker by the Service's name, and the API server.
pub(super) async fn assert_services_work(workers: &Workers<'_>) {
    let [first, second] = web_pods(workers).await;
    for (client, server) in [(&first, &second), (&second, &first)] {
        let exec = ["--namespace", NAMESPACE, "exec", client, "--", "sh", "-ec"];
        let script = format!("for _ in $(seq 8); do curl -fsS -m 5 http://web:{PORT}/hostname; done");
        eventually(&format!("{client} reaches {server}"), WORKER_TIMEOUT, async || {
            let answers = workers.kubectl(&[exec.as_slice(), &[&script]].concat()).await?;
            if answers.contains(server) { Ok(()) } else { Err(answers) }
        })
        .await;
        let script = "cd /var/run/secrets/kubernetes.io/serviceaccount; curl -fsS -m 10 --cacert ca.crt \
                      -H \"Authorization: Bearer $(cat token)\" https://kubernetes.default/version";
        let version = workers.until(&[exec.as_slice(), &[script]].concat()).await;
        assert!(version.contains("gitVersion"), "{version}");
    }
}

/// Logs, exec, cp and port-forward work on both workers at the first attempt.
pub(super) async fn assert_kubectl_reaches_pods(workers: &Workers<'_>) {
    let kubectl =
        async |line: &[&str]| workers.kubectl(&[&["--namespace", NAMESPACE], line].concat()).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let (sent, received) = (directory.path().join("sent"), directory.path().join("received"));
    // Many frames of the tunnel, in both directions.
    let content: Vec<u8> = (0..1_u32 << 20).flat_map(u32::to_be_bytes).collect();
    std::fs::write(&sent, &content).unwrap();
    for pod in web_pods(workers).await {
        let log = kubectl(&["logs", &pod]).await;
        assert!(log.contains("Started HTTP server"), "{log}");
        assert_eq!(kubectl(&["exec", &pod, "--", "hostname"]).await.trim(), pod);
        let remote = format!("{pod}:/tmp/copy");
        kubectl(&["cp", sent.to_str().unwrap(), &remote]).await;
        kubectl(&["cp", &remote, received.to_str().unwrap()]).await;
        assert!(std::fs::read(&received).unwrap() == content, "the copy differs");
        std::fs::remove_file(&received).unwrap();
        assert_eq!(through_port_forward(workers, &pod).await, pod);
    }
}

/// Returns a kubectl command that runs until it is dropped.
pub(super) fn background_kubectl(workers: &Workers<'_>, arguments: &[&str]) -> Spawn {
    Spawn::new(component("kubectl"))
        .arguments(["--kubeconfig".into(), workers.kubeconfig()])
        .arguments(["--namespace", NAMESPACE])
        .arguments(arguments)
        .allow_any_thread()
}

/// Returns the host name that the Pod reports through a forwarded port.
async fn through_port_forward(workers: &Workers<'_>, pod: &str) -> String {
    let port = free_port();
    let forward = background_kubectl(workers, &["port-forward", pod, &format!("{port}:{PORT}")]);
    let _running = forward.output(Output::Discard).start().unwrap();
    net::tls::install_provider();
    let client = reqwest::Client::builder().tls_certs_only([]).no_proxy().build().unwrap();
    eventually("the forwarded port responds", WORKER_TIMEOUT, async || {
        client.get(format!("http://127.0.0.1:{port}/hostname")).send().await?.text().await
    })
    .await
}

/// Waits until the webhook labels a new object and the aggregated API responds.
pub(super) async fn until_extensions_work(workers: &Workers<'_>) {
    eventually("the webhook adds its label", WORKER_TIMEOUT, async || {
        let object =
            workers.kubectl(&["create", "configmap", "probe", "--dry-run=server", "--output=yaml"]).await?;
        if object.contains(WEBHOOK_LABEL) { Ok(()) } else { Err(object) }
    })
    .await;
    let metrics = workers.until(&["get", "--raw", AGGREGATED_PATH]).await;
    assert!(metrics.contains("ExternalMetricValueList"), "{metrics}");
}
