//! Compares the time for which a move interrupts writes with the time of a plain install.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams, ObjectMeta, PostParams};
use kube::{Client, ResourceExt as _};
use management_cluster::{HUB_ADDRESS, ManagementCluster};
use test_harness::hosted::{Helm, HostedApi, Move, Release, Tenant, TestNodes, helm_binary};
use test_harness::{Minio, NetworkNamespace, with_slow_polling};
use tokio::time::{Instant, sleep, timeout};

use crate::page::{Page, range, ratio};
use crate::sample::Sample;
use crate::timeout::with_timeout;

/// Options of the benchmarks of a move and of a restore in place.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of measurements of each side
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,
}

const SIZE_MIB: usize = 100;
const OBJECT_KIB: usize = 64;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(240);
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
pub(crate) const WRITE_PAUSE: Duration = Duration::from_millis(50);
/// The nodes' disks are small.
pub(crate) const VOLUMES: &str = "--set=etcd.storage.size=1Gi,etcd.quota=512Mi";

#[derive(Default)]
struct Results {
    install: Sample,
    interruption: Sample,
    fence: Sample,
    restore: Sample,
    writes: usize,
}

/// Runs the benchmark and publishes its results.
pub(crate) async fn run(&Arguments { rounds }: &Arguments) -> Result<()> {
    let measure = on_nodes(rounds, round);
    let (typical, longest) = (Duration::from_mins(2) * rounds, Duration::from_mins(10) * rounds);
    let results = with_timeout(typical, longest, Box::pin(measure)).await?;
    tables(&results, rounds).publish()
}

/// Starts the nodes and MinIO, and lets each round add its results.
pub(crate) async fn on_nodes<R: Default>(
    rounds: u32,
    round: impl AsyncFn(&ManagementCluster, &Minio, u32, &mut R) -> Result<()>,
) -> Result<R> {
    let mut results = R::default();
    let nodes = TestNodes::in_state_directory("bench").await;
    let minio = Minio::start_in(&nodes.cluster.outside_network()?, HUB_ADDRESS).await;
    for number in 1..=rounds {
        Box::pin(round(&nodes.cluster, &minio, number, &mut results)).await?;
    }
    drop(minio);
    nodes.cluster.down().await?;
    Ok(results)
}

/// Installs a release, fills it and moves it.
async fn round(cluster: &ManagementCluster, minio: &Minio, number: u32, results: &mut Results) -> Result<()> {
    let network = NetworkNamespace::enter(cluster, 1);
    let steps = Move::through(minio.url(&format!("round-{number}")));
    let old = Tenant::new(&cluster.kubeconfig(), &format!("source-{number}")).await;
    let new = Tenant::new(&cluster.kubeconfig(), &format!("target-{number}")).await;
    tokio::join!(steps.create_secrets(&old), steps.create_secrets(&new));
    let [old_helm, new_helm] = [&old, &new].map(|tenant| Helm::new(helm_binary(), tenant.kubeconfig()));
    let backup = steps.backup_values();
    let mut values: Vec<&str> = backup.iter().map(String::as_str).chain([VOLUMES]).collect();

    let (source, began) = (Release::new(&old, &old_helm, "demo", &values), Instant::now());
    let client = install(cluster, &network, &old, &source).await?;
    let installed = began.elapsed();
    old.kubectl(&["wait", "pods", "--all", "--for=condition=Ready", "--timeout=170s"])
        .await
        .map_err(anyhow::Error::msg)?;
    network.run(fill(client.clone())).await?;
    with_slow_polling(Move::until_movable(&old, &source)).await;
    Move::command(&old, &source, "backup create").await;

    let mut written = Vec::new();
    let writes = async {
        loop {
            written.extend(network.run(write(client.clone())).await.map(|name| (name, Instant::now())));
            sleep(WRITE_PAUSE).await;
        }
    };
    let fenced = tokio::select! {
        fenced = Move::command(&old, &source, "fence") => fenced,
        never = writes => never,
    };
    let (stopped, restore) = (Instant::now(), steps.restore_values(&fenced));
    values.extend(restore.iter().map(String::as_str));
    let target = Release::new(&new, &new_helm, "demo", &values);
    let client = install(cluster, &network, &new, &target).await?;
    let (resumed, last) = (Instant::now(), written.last().context("no write succeeded during the fence")?.1);

    let read = async move { Api::<ConfigMap>::all(client).list_metadata(&ListParams::default()).await };
    let found: BTreeSet<String> = network.run(read).await?.iter().map(kube::ResourceExt::name_any).collect();
    ensure!(written.iter().all(|(name, _)| found.contains(name)), "an acknowledged write was lost");
    ensure!(found.iter().filter(|name| name.starts_with("data-")).count() * OBJECT_KIB == SIZE_MIB * 1024);
    println!("round {number}: install {installed:.1?}, move {:.1?}", resumed - last);
    results.install.0.push(installed.as_secs_f64());
    results.interruption.0.push((resumed - last).as_secs_f64());
    results.fence.0.push((stopped - last).as_secs_f64());
    results.restore.0.push((resumed - stopped).as_secs_f64());
    results.writes += written.len();
    tokio::join!(remove(&old, &source), remove(&new, &target));
    Ok(())
}

/// Returns once the release has acknowledged a write. Use the client only in `network`.
pub(crate) async fn install(
    cluster: &ManagementCluster,
    network: &NetworkNamespace,
    tenant: &Tenant,
    release: &Release<'_>,
) -> Result<Client> {
    release.install().await;
    let configuration = HostedApi::new(cluster, tenant, release, TIMEOUT).await.configuration().await;
    let first_write = network.run(async move {
        let client = Client::try_from(configuration)?;
        while write(client.clone()).await.is_none() {
            sleep(WRITE_PAUSE).await;
        }
        Ok(client)
    });
    timeout(TIMEOUT, first_write)
        .await
        .with_context(|| format!("{} accepts no write", release.namespace()))?
}

pub(crate) async fn remove(tenant: &Tenant, release: &Release<'_>) {
    release.uninstall().await;
    // This only shortens the shutdown.
    let _deleted = tenant.kubectl(&["delete", "pods,pvc", "--all", "--grace-period=1", "--wait=false"]).await;
    with_slow_polling(release.until_ready(0, TIMEOUT)).await;
}

/// Creates a ConfigMap, and returns its name if the API server acknowledges it.
pub(crate) async fn write(client: Client) -> Option<String> {
    let metadata = ObjectMeta { generate_name: Some("write-".to_owned()), ..ObjectMeta::default() };
    let (maps, map) = (Api::namespaced(client, "default"), ConfigMap { metadata, ..ConfigMap::default() });
    Some(timeout(WRITE_TIMEOUT, maps.create(&PostParams::default(), &map)).await.ok()?.ok()?.name_any())
}

pub(crate) async fn fill(client: Client) -> Result<()> {
    let (maps, mut random) = (Api::namespaced(client, "default"), std::fs::File::open("/dev/urandom")?);
    for number in 0..SIZE_MIB * 1024 / OBJECT_KIB {
        let mut bytes = vec![0; OBJECT_KIB * 1024];
        random.read_exact(&mut bytes)?;
        let metadata = ObjectMeta { name: Some(format!("data-{number}")), ..ObjectMeta::default() };
        let binary_data = Some([("data".to_owned(), ByteString(bytes))].into());
        let map = ConfigMap { metadata, binary_data, ..ConfigMap::default() };
        // A GOAWAY or an etcd election can fail a request, even one that was applied.
        for attempts_left in (0..5).rev() {
            match maps.create(&PostParams::default(), &map).await {
                Ok(_) => break,
                Err(kube::Error::Api(status)) if status.code == 409 => break,
                Err(error) if attempts_left == 0 => return Err(error.into()),
                Err(_) => sleep(WRITE_TIMEOUT).await,
            }
        }
    }
    Ok(())
}

fn tables(results: &Results, rounds: u32) -> Page {
    let rows = [
        ("Plain install: from `helm install` to the first write", &results.install),
        ("**Move: from the source's last write to the target's first write**", &results.interruption),
        ("Of that, until `pilothouse fence` returns", &results.fence),
        ("Of that, from `helm install` of the target", &results.restore),
    ];
    let summary = format!(
        "A move interrupts writes for **{} times** the time of a plain install.\n\
         All {} writes that were acknowledged while `pilothouse fence` ran exist after the move.",
        ratio(&results.interruption, &results.install),
        results.writes
    );
    let mut page = Page::of_this_run("move", &format!("Rounds: {rounds}."));
    page.table("times", &["", "Median (range)"], rows.map(|(name, it)| [name.to_owned(), range(it, 1, "s")]));
    page.text("summary", summary);
    page
}
