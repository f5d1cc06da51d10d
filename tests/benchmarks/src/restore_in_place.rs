//! Compares the time for which `pilothouse restore` interrupts writes with an uninstall and a restore.

use std::io::Read as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ObjectMeta, PostParams};
use kube::{Client, ResourceExt as _};
use management_cluster::{HUB_ADDRESS, ManagementCluster};
use test_harness::hosted::{Helm, HostedApi, Move, Release, Tenant, TestNodes, helm_binary, node_options};
use test_harness::{Minio, NetworkNamespace, eventually, with_slow_polling};
use tokio::time::{Instant, sleep, timeout};

use crate::page::{Page, range, ratio};
use crate::sample::Sample;
use crate::timeout::with_timeout;

/// Options of the benchmark of a restore in place.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of measurements of each side
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

const SIZE_MIB: usize = 100;
const OBJECT_KIB: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(240);
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const WRITE_PAUSE: Duration = Duration::from_millis(50);
/// The nodes' disks are small.
const VOLUMES: &str = "--set=etcd.storage.size=1Gi,etcd.quota=512Mi";

#[derive(Default)]
struct Results {
    in_place: Sample,
    command: Sample,
    reinstall: Sample,
}

/// Runs the benchmark and publishes its results.
pub(crate) async fn run(&Arguments { rounds }: &Arguments) -> Result<()> {
    let (typical, longest) = (Duration::from_mins(4) * rounds, Duration::from_mins(15) * rounds);
    let results = with_timeout(typical, longest, Box::pin(measure(rounds))).await?;
    let rows = [
        ("**`pilothouse restore`: longest time without a write**", &results.in_place),
        ("The whole command, until all members and the backup are ready", &results.command),
        ("**Uninstall and restore: time without a write**", &results.reinstall),
    ];
    let mut page = Page::of_this_run("restore-in-place", &format!("Rounds: {rounds}."));
    page.table("times", &["", "Median (range)"], rows.map(|(name, it)| [name.to_owned(), range(it, 1, "s")]));
    let ratio = ratio(&results.in_place, &results.reinstall);
    page.text("summary", format!("A restore in place interrupts writes for **{ratio} times** as long."));
    page.publish()
}

async fn measure(rounds: u32) -> Result<Results> {
    let mut results = Results::default();
    let nodes = TestNodes::own("bench", node_options::fixed_directory).await;
    let minio = Minio::start_in(&nodes.cluster.outside_network()?, HUB_ADDRESS).await;
    for number in 1..=rounds {
        Box::pin(round(&nodes.cluster, &minio, number, &mut results)).await?;
    }
    drop(minio);
    nodes.cluster.down().await?;
    Ok(results)
}

/// Installs a release, fills it, and takes it back in time in both ways.
async fn round(cluster: &ManagementCluster, minio: &Minio, number: u32, results: &mut Results) -> Result<()> {
    let network = NetworkNamespace::enter(cluster, 1);
    let steps = Move::through(minio.url(&format!("round-{number}")));
    let tenant = Tenant::new(&cluster.kubeconfig(), &format!("round-{number}")).await;
    steps.create_secrets(&tenant).await;
    let (helm, backup) = (Helm::new(helm_binary(), tenant.kubeconfig()), steps.backup_values());
    let mut values: Vec<&str> = backup.iter().map(String::as_str).chain([VOLUMES]).collect();
    let release = Release::new(&tenant, &helm, "demo", &values);
    let client = install(cluster, &network, &tenant, &release).await?;
    Move::command(&tenant, &release, "wait").await;
    network.run(fill(client.clone())).await?;
    with_slow_polling(Move::until_movable(&tenant, &release)).await;
    Move::command(&tenant, &release, "backup create").await;

    let (revision, mistake) = network.run(make_mistake(client.clone())).await?;
    let command =
        format!("restore --yes --revision={revision} --identity={}", steps.identity_file().display());
    let began = Instant::now();
    let writes = writes_during(&network, &client, Move::command(&tenant, &release, &command)).await;
    let (ended, took) = (Instant::now(), began.elapsed());
    let times = [&[began][..], &writes, &[ended]].concat();
    let in_place = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
    network.run(check_undone(client.clone(), mistake)).await?;

    let (revision, mistake) = network.run(make_mistake(client.clone())).await?;
    let flush = ["exec", "deployment/demo-etcd-backup", "--", "/etcd-backup", "flush"];
    tenant.kubectl(&flush).await.map_err(anyhow::Error::msg)?;
    let delete = async {
        release.uninstall().await;
        let state = ["delete", "pvc,secret,configmap", "--selector=app.kubernetes.io/instance=demo"];
        eventually("the state is deleted", TIMEOUT, async || tenant.kubectl(&state).await).await;
    };
    let last = writes_during(&network, &client, delete).await.pop().context("no write succeeded")?;
    let restore = steps.restore_values(&format!("restore: {{revision: {revision}}}"));
    values.extend(restore.iter().map(String::as_str));
    let release = Release::new(&tenant, &helm, "demo", &values);
    let client = install(cluster, &network, &tenant, &release).await?;
    let reinstall = last.elapsed();
    network.run(check_undone(client, mistake)).await?;

    println!("round {number}: in place {in_place:.1?}, uninstall and restore {reinstall:.1?}");
    results.in_place.0.push(in_place.as_secs_f64());
    results.command.0.push(took.as_secs_f64());
    results.reinstall.0.push(reinstall.as_secs_f64());
    remove(&tenant, &release).await;
    Ok(())
}

/// Returns the time of each write that was acknowledged while `work` ran.
async fn writes_during(network: &NetworkNamespace, client: &Client, work: impl Future) -> Vec<Instant> {
    let mut times = Vec::new();
    let writes = async {
        loop {
            times.extend(network.run(write(client.clone())).await.map(|_| Instant::now()));
            sleep(WRITE_PAUSE).await;
        }
    };
    tokio::select! {
        _ = Box::pin(work) => {}
        never = writes => never,
    }
    times
}

/// Creates a ConfigMap, and returns the revision before it and its name.
async fn make_mistake(client: Client) -> Result<(i64, String)> {
    let name = loop {
        if let Some(name) = write(client.clone()).await {
            break name;
        }
        sleep(WRITE_PAUSE).await;
    };
    let created = Api::<ConfigMap>::namespaced(client, "default").get(&name).await?;
    Ok((created.resource_version().unwrap_or_default().parse::<i64>()? - 1, name))
}

async fn check_undone(client: Client, mistake: String) -> Result<()> {
    let maps = Api::<ConfigMap>::namespaced(client, "default");
    maps.get("data-0").await?;
    ensure!(maps.get_opt(&mistake).await?.is_none(), "the restore has kept a later write");
    Ok(())
}

/// Returns once the release has acknowledged a write. Use the client only in `network`.
async fn install(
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

async fn remove(tenant: &Tenant, release: &Release<'_>) {
    release.uninstall().await;
    // This only shortens the shutdown.
    let _deleted = tenant.kubectl(&["delete", "pods,pvc", "--all", "--grace-period=1", "--wait=false"]).await;
    with_slow_polling(release.until_ready(0, TIMEOUT)).await;
}

/// Creates a ConfigMap, and returns its name if the API server acknowledges it.
async fn write(client: Client) -> Option<String> {
    let metadata = ObjectMeta { generate_name: Some("write-".to_owned()), ..ObjectMeta::default() };
    let (maps, map) = (Api::namespaced(client, "default"), ConfigMap { metadata, ..ConfigMap::default() });
    Some(timeout(WRITE_TIMEOUT, maps.create(&PostParams::default(), &map)).await.ok()?.ok()?.name_any())
}

async fn fill(client: Client) -> Result<()> {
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
