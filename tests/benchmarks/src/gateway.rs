//! Measures the latency of a Pod's requests through a shared Gateway, and on the direct path.

use anyhow::{Result, ensure};
use management_cluster::{HOSTED_API, ManagementCluster};
use test_harness::hosted::gateway::{CURL, NFTABLES, PORT, SmallCluster, host_names, routed, start_traefik};
use test_harness::hosted::{Tenant, TestNodes};
use test_harness::with_slow_polling;

use crate::page::{Page, ratio};
use crate::sample::Sample;

const ROUNDS: usize = 10;
/// A name, curl's flags, and the number of requests in a round.
const CLIENTS: [(&str, &str, usize); 2] = [
    ("Open HTTP/2 connection", "--http2", 300),
    ("New connection", "--http1.1 --no-sessionid --header 'Connection: close'", 50),
];
const PATHS: [&str; 3] = ["Direct", "Gateway only", "Proxy and Gateway"];

/// Runs the benchmark and publishes its results.
pub(crate) async fn run() -> Result<()> {
    let nodes = TestNodes::with_nodes("bench-gateway", 1).await;
    let rows = with_slow_polling(Box::pin(measure(&nodes.cluster))).await?;
    nodes.cluster.down().await?;
    let mut page = Page::of_this_run("gateway", &format!("{ROUNDS} interleaved rounds."));
    page.table("latency", &["Client", "Path", "Requests", "p50", "p99", "Times the direct p50"], rows);
    page.publish()
}

async fn measure(management: &ManagementCluster) -> Result<Vec<[String; 6]>> {
    let directory = tempfile::tempdir()?;
    let _traefik = start_traefik(management, directory.path()).await;
    let tenant = Tenant::new(&management.kubeconfig(), "tenant").await;
    let direct =
        format!("--set=apiServer.service.type=NodePort,apiServer.service.nodePort={}", HOSTED_API.port());
    let cluster = SmallCluster::install(management, tenant, &[&routed("tenant"), NFTABLES, &direct]).await;
    let worker = cluster.start_worker(1).await;
    worker.join(&cluster.join_command().await).await?;
    cluster.until("create rolebinding view --clusterrole=view --serviceaccount=default:default").await;
    cluster.run_pod(&worker).await;
    cluster.in_pod(&worker, &format!("{CURL} https://kubernetes.default/api")).await;
    let servers = [
        format!("--connect-to ::{HOSTED_API} https://$KUBERNETES_SERVICE_HOST"),
        format!("--connect-to ::{}:{PORT} https://{}", HOSTED_API.ip(), host_names("tenant")[0]),
        "https://$KUBERNETES_SERVICE_HOST".to_owned(),
    ];
    let mut rows = Vec::new();
    for (client, flags, count) in CLIENTS {
        let mut samples = PATHS.map(|_| Sample::default());
        for _ in 0..ROUNDS {
            for (server, sample) in servers.iter().zip(&mut samples) {
                // `tail` drops the request that connects. The file keeps the output out of the
                // tunnel, which also passes the Gateway, until the measurement is over.
                let script = format!(
                    "{CURL} {flags} --fail-early -o /dev/null -w '%{{time_total}}\\n' \
                     {server}'/api/v1/namespaces/default/configmaps/kube-root-ca.crt?[0-{count}]' \
                     > /tmp/times && tail -n +2 /tmp/times"
                );
                for seconds in cluster.in_pod(&worker, &script).await.lines() {
                    sample.0.push(seconds.parse::<f64>()? * 1000.0);
                }
            }
        }
        for (path, sample) in PATHS.iter().zip(&samples) {
            let sent = sample.0.len();
            ensure!(sent == ROUNDS * count, "curl reported only {sent} times for the path {path}");
            let [p50, p99] = [sample.median(), sample.percentile(99.0)].map(|it| format!("{it:.2} ms"));
            rows.push([
                client.into(),
                (*path).into(),
                sent.to_string(),
                p50,
                p99,
                ratio(sample, &samples[0]),
            ]);
        }
    }
    Ok(rows)
}
