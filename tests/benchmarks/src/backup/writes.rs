//! Writes through the API with and without a backup, and finds when each write reached the store.

use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use futures_util::future::try_join_all;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use test_harness::{Backups, LocalPlane, Minio, client};
use tokio::time::Instant;

use super::{Arguments, TIMEOUT};
use crate::sample::Sample;

const WRITES_PER_SECOND: u32 = 50;
/// Lets the controllers finish their first writes, and creates the objects.
const WARM_UP: Duration = Duration::from_secs(10);
const OBJECTS: u32 = 200;

/// One value per round. Times are in seconds.
#[derive(Debug, Default)]
pub(super) struct Results {
    pub(super) latency_without: Sample,
    pub(super) latency_with: Sample,
    pub(super) rpo_median: Sample,
    pub(super) rpo_p99: Sample,
    pub(super) idle_uploads_per_minute: f64,
}

struct Write {
    revision: i64,
    latency: Duration,
    acknowledged: SystemTime,
}

pub(super) async fn measure(arguments: &Arguments, minio: &Minio) -> Result<Results> {
    let mut results = Results::default();
    let p99 = |writes: &[Write]| {
        Sample(writes.iter().map(|it| it.latency.as_secs_f64()).collect()).percentile(99.0)
    };
    for round in 1..=arguments.rounds {
        let plane = LocalPlane::ready(&[]).await;
        let without = p99(&load(&plane, arguments.load_time).await?);
        drop(plane);

        let prefix = format!("writes-{round}");
        let backups = Backups::at(minio.url(&prefix));
        let mut plane = backups.source(&[]);
        plane.start();
        plane.until_ready(TIMEOUT).await;
        let writes = load(&plane, arguments.load_time).await?;
        let (with, rpo) = (p99(&writes), delays(&writes, &backups, minio, &prefix).await?);
        println!(
            "round {round}: p99 {without:.4} s without and {with:.4} s with backup, RPO {:.2} s",
            rpo.percentile(99.0)
        );
        results.latency_without.0.push(without);
        results.latency_with.0.push(with);
        results.rpo_median.0.push(rpo.median());
        results.rpo_p99.0.push(rpo.percentile(99.0));
        if round == arguments.rounds {
            let uploads = async || plane.until_backup("no backlog", |it| it.rpo_seconds == 0.0).await.uploads;
            let before = uploads().await;
            tokio::time::sleep(arguments.idle_time).await;
            results.idle_uploads_per_minute =
                (uploads().await - before) as f64 * 60.0 / arguments.idle_time.as_secs_f64();
        }
    }
    Ok(results)
}

/// Sends each write on schedule, however slow the earlier ones are.
async fn load(plane: &LocalPlane, duration: Duration) -> Result<Vec<Write>> {
    let maps = Api::<ConfigMap>::namespaced(client(&plane.kubeconfig()).await, "default");
    let (began, pause) = (Instant::now(), Duration::from_secs(1) / WRITES_PER_SECOND);
    let write = async |number: u32| {
        let (due, name) = (began + pause * number, format!("load-{}", number % OBJECTS));
        tokio::time::sleep_until(due).await;
        let value = String::from_utf8(crate::restore::value(number as usize, 1024))?;
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"v": value}});
        let stored = maps.patch(&name, &PatchParams::apply("benchmark"), &Patch::Apply(map)).await?;
        let revision = stored.resource_version().context("no resourceVersion")?.parse()?;
        anyhow::Ok(Write { revision, latency: due.elapsed(), acknowledged: SystemTime::now() })
    };
    let count = |duration: Duration| duration.div_duration_f64(pause) as u32;
    let mut writes = try_join_all((0..count(WARM_UP + duration)).map(write)).await?;
    Ok(writes.split_off(count(WARM_UP) as usize))
}

/// The seconds from the acknowledgment of each write until MinIO had its segment.
async fn delays(writes: &[Write], backups: &Backups, minio: &Minio, prefix: &str) -> Result<Sample> {
    backups.until_stored(writes.iter().map(|write| write.revision).max().context("no writes")?).await;
    let timeline = backups.catalog().await.timelines.pop().context("no timeline")?;
    let (mut delays, store) = (Sample::default(), backups.store().await);
    for write in writes {
        let mut names = timeline.segments.iter().map(|segment| segment.name);
        let name =
            names.find(|it| (it.first..=it.last).contains(&write.revision)).context("a write is missing")?;
        // MinIO completes an upload by renaming a file into the object's directory.
        let object = std::fs::metadata(
            minio.files(prefix).join(store.location(&timeline.id, &name.path())?.as_ref()),
        )?;
        let stored =
            SystemTime::UNIX_EPOCH + Duration::new(object.ctime() as u64, object.ctime_nsec() as u32);
        delays.0.push(stored.duration_since(write.acknowledged).unwrap_or_default().as_secs_f64());
    }
    Ok(delays)
}
