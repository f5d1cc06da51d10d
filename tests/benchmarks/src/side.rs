//! One side of a comparison: a running control plane of plain Pods or of Pilothouse.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Error, Result};
use base_names::Component;
use management_cluster::{ComponentVersions, ManagementCluster};
use serde::{Deserialize, Serialize};
use test_harness::hosted::{Helm, HostedApi, HostedPlane, PodView, Release, Tenant, TestNodes, helm_binary};
use test_harness::{Plane as _, eventually};
use tokio::time::Instant;

use crate::baseline::{self, Baseline, Images};
use crate::crds;

/// Much longer than any install or change takes.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(300);
/// 3 etcd members, 2 API servers, 4 controllers, 2 konnectivity servers, 2 certificate authorities
/// and cluster-bootstrap.
pub(crate) const DEFAULT_PODS: usize = 14;

static INSTALLS: AtomicU32 = AtomicU32::new(0);

/// The compared control planes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    PlainPods,
    Pilothouse,
}

impl Kind {
    pub(crate) const ALL: [Self; 2] = [Self::PlainPods, Self::Pilothouse];

    /// Returns both kinds. They take turns at being first.
    pub(crate) fn in_round(round: usize) -> [Self; 2] {
        let mut kinds = Self::ALL;
        kinds.rotate_left(round % 2);
        kinds
    }
}

/// What to install, and where.
#[derive(Clone, Copy)]
pub(crate) struct Installation<'a> {
    pub(crate) kind: Kind,
    pub(crate) cluster: &'a ManagementCluster,
    pub(crate) versions: &'a ComponentVersions,
    /// The node for all Pods. Without one, they are spread.
    pub(crate) node: Option<u8>,
    /// Arguments of Helm's `--set`. Plain Pods ignore them.
    pub(crate) values: &'a [String],
}

/// A running control plane.
pub(crate) struct Side<'a> {
    pub(crate) kind: Kind,
    pub(crate) plane: HostedPlane<'a>,
    /// The time from the start of Helm until all Pods were Ready.
    pub(crate) install_time: Duration,
}

impl Installation<'_> {
    /// Installs the control plane, and runs `work`. Returns its tenant, which is not removed.
    pub(crate) async fn run(self, work: impl AsyncFnOnce(&Side<'_>) -> Result<()>) -> Result<Tenant> {
        let Self { kind, cluster, .. } = self;
        // A namespace is used only once, because the DNS cache still has the names of an earlier install.
        let namespace = format!("side-{}", INSTALLS.fetch_add(1, Ordering::Relaxed));
        let tenant = Tenant::new(&cluster.kubeconfig(), &namespace).await;
        let helm = Helm::new(helm_binary(), tenant.kubeconfig());
        let node = self.node.map(|node| format!("node-{node}"));

        let baseline;
        let (release, pods) = if kind == Kind::PlainPods {
            let images = Images::loaded(tenant.administrator(), self.versions).await?;
            baseline = Baseline::prepare(&tenant, &images, node.as_deref()).await?;
            (baseline.release(&tenant, &helm), baseline::PODS)
        } else {
            let values = self.chart_values(node.as_deref());
            let arguments: Vec<&str> = values.iter().flat_map(|value| ["--set", value]).collect();
            (Release::new(&tenant, &helm, "demo", &arguments), DEFAULT_PODS)
        };

        let began = Instant::now();
        release.install().await;
        release.until_ready(pods, TIMEOUT).await;
        let install_time = began.elapsed();

        let hosted = HostedApi::new(cluster, &tenant, &release, TIMEOUT).await;
        let plane = HostedPlane { cluster, release: &release, hosted: &hosted, pods };
        let side = Side { kind, plane, install_time };
        side.until_controllers_work().await?;
        Box::pin(work(&side)).await?;
        Ok(tenant)
    }

    fn chart_values(&self, node: Option<&str>) -> Vec<String> {
        let ComponentVersions { kubernetes, etcd, .. } = self.versions;
        let mut values = vec![
            format!("kubernetesVersion={kubernetes},etcd.version={etcd}"),
            // The test nodes' volumes are small.
            "etcd.storage.size=1Gi,etcd.quota=512Mi".to_owned(),
        ];
        values.extend(node.map(|node| {
            format!(r"pods.nodeSelector.kubernetes\.io/hostname={node},etcd.pod.spreadOverNodes=None")
        }));
        [&values, self.values].concat()
    }
}

/// Installs both sides in the order of [`Kind::ALL`], and runs `work`.
pub(crate) async fn with_both(
    [first, second]: [Installation<'_>; 2],
    work: impl AsyncFnOnce([&Side<'_>; 2]) -> Result<()>,
) -> Result<()> {
    let with_first =
        async |plain: &Side<'_>| second.run(async |ours| work([plain, ours]).await).await.map(drop);
    Box::pin(first.run(with_first)).await.map(drop)
}

/// Like [`with_both`], with a management cluster for each side, so that the sides share no node.
pub(crate) async fn with_both_apart(
    values: &[String],
    work: impl AsyncFnOnce([&Side<'_>; 2]) -> Result<()>,
) -> Result<()> {
    let versions = &ComponentVersions::of(&test_harness::components()).await?;
    let (plain, ours) = tokio::join!(
        TestNodes::own("bench-plain", |it| it.images.clear()),
        TestNodes::own("bench-ours", |_| ())
    );

    let installation = |kind, cluster| Installation { kind, cluster, versions, node: None, values };
    let both = [installation(Kind::PlainPods, &plain.cluster), installation(Kind::Pilothouse, &ours.cluster)];
    with_both(both, work).await?;
    tokio::join!(plain.finish(), ours.finish());
    Ok(())
}

impl Side<'_> {
    /// Waits until all Pods are Ready.
    pub(crate) async fn until_healthy(&self) {
        self.plane.release.until_ready(self.plane.pods, TIMEOUT).await;
    }

    /// Controllers are Ready before they have created their service accounts, so this gives them work.
    async fn until_controllers_work(&self) -> Result<()> {
        const NAMESPACE: &str = "first-work";
        for line in
            [&["create", "namespace", NAMESPACE][..], &["delete", "namespace", NAMESPACE, "--wait=false"]]
        {
            self.plane.hosted.kubectl(1, line).await.map_err(Error::msg)?;
        }
        self.until_deleted(NAMESPACE).await;
        Ok(())
    }

    /// Installs [`crds::COUNT`] CRDs.
    pub(crate) async fn install_crds(&self) -> Result<()> {
        crds::install(&self.plane.admin().await.map_err(Error::msg)?.client).await
    }

    /// Waits until a namespace of the hosted cluster is gone.
    pub(crate) async fn until_deleted(&self, namespace: &str) {
        let line = ["wait", "--for=delete", "namespace", namespace];
        eventually("the namespace is deleted", TIMEOUT, async || self.plane.hosted.kubectl(1, &line).await)
            .await;
    }

    pub(crate) async fn etcd_leader(&self) -> Result<PodView> {
        if self.kind == Kind::Pilothouse {
            return Ok(self.plane.etcd_leader().await);
        }

        for member in self.plane.pods_of(Component::Etcd).await {
            let metrics = self.plane.get(&member, baseline::ETCD_HEALTH_PORT, "/metrics").await;
            if metrics.unwrap_or_default().lines().any(|line| line == "etcd_server_is_leader 1") {
                return Ok(member);
            }
        }
        None.context("no etcd member reports that it is the leader")
    }
}
