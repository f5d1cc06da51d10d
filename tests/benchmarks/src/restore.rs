//! Measures `pilothouse restore` in a default release: of the whole cluster, and of one namespace.

mod namespace;

use std::io::Read as _;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Error, Result, ensure};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ObjectMeta, PostParams};
use kube::{Client, ResourceExt as _};
use management_cluster::HUB_ADDRESS;
use test_harness::hosted::{Helm, HostedApi, HostedPlane, Move, Release, Tenant, TestNodes, helm_binary};
use test_harness::{Minio, Plane as _, eventually};
use tokio::time::{Instant, sleep, timeout};

use crate::results::{ROUNDS, Results};
use crate::side::{DEFAULT_PODS, Kind, TIMEOUT};
use crate::timeout::run_for_about;

const SIZE_MIB: usize = 100;
/// Only the restore of a namespace is measured at this size too.
const LARGE_SIZE_MIB: usize = 400;
const OBJECT_KIB: usize = 64;
/// A request to a stopped API server must not hide the start of the next one for long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const WRITE_PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn run() -> Result<()> {
    run_for_about(15, Box::pin(measure())).await
}

async fn measure() -> Result<()> {
    let nodes = TestNodes::own("bench-restore", |_| ()).await;
    let minio = Minio::start_in(&nodes.cluster.outside_network()?, HUB_ADDRESS).await;
    let store = Move::through(minio.url("restore"));
    let tenant = Tenant::new(&nodes.cluster.kubeconfig(), "tenant").await;
    store.create_secrets(&tenant).await;

    let (helm, backup) = (Helm::new(helm_binary(), tenant.kubeconfig()), store.backup_values());
    let values = backup.iter().map(String::as_str).chain(["--set=etcd.storage.size=4Gi,etcd.quota=1200Mi"]);
    let release = Release::new(&tenant, &helm, "demo", &values.collect::<Vec<_>>());
    release.install().await;
    release.wait().await.map_err(Error::msg)?;

    let hosted = HostedApi::new(&nodes.cluster, &tenant, &release, TIMEOUT).await;
    let plane =
        HostedPlane { cluster: &nodes.cluster, release: &release, hosted: &hosted, pods: DEFAULT_PODS + 1 };
    let endpoint = plane.api_address().await.and_then(|it| it.reach()).map_err(Error::msg)?;
    let mut configuration = hosted.configuration().await;
    configuration.cluster_url = format!("https://{}", endpoint.socket).parse()?;
    let client = Client::try_from(configuration)?;
    let maps = Api::namespaced(client.clone(), "default");

    fill(&maps, 0..SIZE_MIB).await?;
    Move::command(&tenant, &release, "backup create").await;

    let mut results = Results::of_this_run();
    for _ in 0..ROUNDS {
        let mistake = eventually("a write succeeds", TIMEOUT, async || write(&maps).await).await;
        let revision = mistake.resource_version().context("no resourceVersion")?.parse::<i64>()? - 1;
        let command =
            format!("restore --yes --revision={revision} --identity={}", store.identity_file().display());

        let began = Instant::now();
        let gap = longest_gap_during(&maps, Move::command(&tenant, &release, &command)).await;
        results.add(Kind::Pilothouse, "write-gap", gap.as_secs_f64());
        results.add(Kind::Pilothouse, "command-seconds", began.elapsed().as_secs_f64());

        maps.get("data-0").await?;
        ensure!(maps.get_opt(&mistake.name_any()).await?.is_none(), "the restore has kept a later write");
        release.wait().await.map_err(Error::msg)?;
    }

    let shop = namespace::Shop::create(&plane, &client, &store).await?;
    shop.measure(SIZE_MIB, &mut results).await?;
    fill(&maps, SIZE_MIB..LARGE_SIZE_MIB).await?;
    shop.measure(LARGE_SIZE_MIB, &mut results).await?;
    results.publish("restore")
}

/// Returns the longest time without an acknowledged write, from the start of `work` to the first one after it.
async fn longest_gap_during(maps: &Api<ConfigMap>, work: impl Future) -> Duration {
    let is_done = std::cell::Cell::new(false);
    let writes = async {
        let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
        loop {
            if write(maps).await.is_ok() {
                longest = longest.max(last.elapsed());
                last = Instant::now();
                if is_done.get() {
                    return longest;
                }
            }
            sleep(WRITE_PAUSE).await;
        }
    };
    let work = async {
        Box::pin(work).await;
        is_done.set(true);
    };
    tokio::join!(writes, work).0
}

async fn write(maps: &Api<ConfigMap>) -> Result<ConfigMap> {
    let metadata = ObjectMeta { generate_name: Some("write-".to_owned()), ..ObjectMeta::default() };
    let map = ConfigMap { metadata, ..ConfigMap::default() };
    Ok(timeout(WRITE_TIMEOUT, maps.create(&PostParams::default(), &map)).await??)
}

/// Grows the data from one size in MiB to another, with random bytes that the backup cannot compress.
async fn fill(maps: &Api<ConfigMap>, sizes: Range<usize>) -> Result<()> {
    let mut random = std::fs::File::open("/dev/urandom")?;
    for number in sizes.start * 1024 / OBJECT_KIB..sizes.end * 1024 / OBJECT_KIB {
        let mut bytes = vec![0; OBJECT_KIB * 1024];
        random.read_exact(&mut bytes)?;
        let metadata = ObjectMeta { name: Some(format!("data-{number}")), ..ObjectMeta::default() };
        let binary_data = Some([("data".to_owned(), ByteString(bytes))].into());
        store(maps, &ConfigMap { metadata, binary_data, ..ConfigMap::default() }).await;
    }
    Ok(())
}

/// Creates `map`. A GOAWAY can fail a request, even one that was applied.
async fn store(maps: &Api<ConfigMap>, map: &ConfigMap) {
    eventually("the object is stored", TIMEOUT, async || {
        match maps.create(&PostParams::default(), map).await {
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            other => other.map(drop),
        }
    })
    .await;
}
