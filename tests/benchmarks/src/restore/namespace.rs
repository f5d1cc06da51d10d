//! Measures the time and the memory that the restore of one namespace takes.

use std::time::Duration;

use anyhow::{Context as _, Error, Result, ensure};
use base_names::Component;
use base_process::ChildExit;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams, ObjectMeta};
use kube::{Client, ResourceExt as _};
use test_harness::eventually;
use test_harness::hosted::{HostedPlane, Move, node_of};
use tokio::time::{Instant, timeout};

use super::{longest_gap_during, store, write};
use crate::results::{ROUNDS, Results};
use crate::side::{Kind, TIMEOUT};
use crate::usage;

const NAMESPACE: &str = "shop";
const OBJECTS: usize = 1000;
const OBJECT_BYTES: usize = 1024;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// A namespace that is deleted and restored in each round.
pub(super) struct Shop<'a> {
    plane: &'a HostedPlane<'a>,
    backup: &'a Move,
    maps: Api<ConfigMap>,
    /// Those of another namespace, which a client writes meanwhile.
    other_maps: Api<ConfigMap>,
}

/// The most memory that one restore has used, in MiB.
#[derive(Default)]
struct Peaks {
    command: f64,
    /// What all etcd Pods together have used more than before. One of them builds the copy.
    etcd_growth: f64,
}

impl<'a> Shop<'a> {
    pub(super) async fn create(
        plane: &'a HostedPlane<'a>,
        client: &Client,
        backup: &'a Move,
    ) -> Result<Self> {
        plane.hosted.kubectl(1, &["create", "namespace", NAMESPACE]).await.map_err(Error::msg)?;
        let maps = Api::namespaced(client.clone(), NAMESPACE);
        for number in 0..OBJECTS {
            let metadata = ObjectMeta { name: Some(format!("item-{number}")), ..ObjectMeta::default() };
            let data = Some([("data".to_owned(), "x".repeat(OBJECT_BYTES))].into());
            store(&maps, &ConfigMap { metadata, data, ..ConfigMap::default() }).await;
        }
        Ok(Self { plane, backup, maps, other_maps: Api::namespaced(client.clone(), "default") })
    }

    /// Adds the rounds for a database of `size` MiB.
    pub(super) async fn measure(&self, size: usize, results: &mut Results) -> Result<()> {
        let release = self.plane.release;
        Move::command(release.tenant(), release, "backup create").await;

        for _ in 0..ROUNDS {
            let last = eventually("a write succeeds", TIMEOUT, async || write(&self.other_maps).await).await;
            let revision = last.resource_version().context("no resourceVersion")?;
            self.plane.hosted.kubectl(1, &["delete", "namespace", NAMESPACE]).await.map_err(Error::msg)?;

            let (began, mut peaks) = (Instant::now(), Ok(Peaks::default()));
            let gap =
                longest_gap_during(&self.other_maps, async { peaks = self.restore(&revision).await }).await;
            let (seconds, peaks) = (began.elapsed().as_secs_f64(), peaks?);
            for (quantity, value) in [
                ("seconds", seconds),
                ("write-gap", gap.as_secs_f64()),
                ("command-memory", peaks.command),
                ("etcd-memory-growth", peaks.etcd_growth),
            ] {
                results.add(Kind::Pilothouse, &format!("namespace/{size}/{quantity}"), value);
            }

            let all = ListParams::default();
            let found =
                eventually("a list succeeds", TIMEOUT, async || self.maps.list_metadata(&all).await).await;
            let restored = found.iter().filter(|map| map.name_any().starts_with("item-")).count();
            ensure!(restored == OBJECTS, "{restored} of {OBJECTS} objects have come back");
            release.wait().await.map_err(Error::msg)?;
        }
        Ok(())
    }

    async fn restore(&self, revision: &str) -> Result<Peaks> {
        let members = self.plane.pods_of(Component::Etcd).await;
        let etcd_memory = || -> Result<f64> {
            let mut total = 0.0;
            for member in &members {
                let processes = self.plane.cluster.pod_processes(node_of(member), &member.uid)?;
                // The etcd that builds the copy can exit at any time.
                total += processes.iter().filter_map(|process| usage::memory(process.pid).ok()).sum::<f64>();
            }
            Ok(total)
        };
        let before = etcd_memory()?;

        let line = format!(
            "restore --yes --only-namespace={NAMESPACE} --revision={revision} --identity={}",
            self.backup.identity_file().display()
        );
        let mut command = Move::spawn(self.plane.release.tenant(), self.plane.release, &line).start()?;
        let mut peaks = Peaks::default();
        loop {
            if let Ok(exit) = timeout(SAMPLE_INTERVAL, command.wait()).await {
                ensure!(exit? == ChildExit::Exited(0), "pilothouse {line} has failed");
                return Ok(peaks);
            }
            peaks.command = peaks.command.max(usage::memory(command.pid()).unwrap_or_default());
            peaks.etcd_growth = peaks.etcd_growth.max(etcd_memory()? - before);
        }
    }
}
