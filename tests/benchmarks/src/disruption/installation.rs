//! Installs the control planes of a measurement.

use std::cell::Cell;

use anyhow::Result;
use futures_util::future::try_join_all;
use management_cluster::{ComponentVersions, ManagementCluster};
use test_harness::hosted::{Helm, HostedApi, HostedPlane, Release, Tenant, helm_binary};
use test_harness::{Build, with_slow_polling};

use super::scenario::Scenario;
use super::side::{Kind, Side};
use super::{API_SERVERS, HEALTHY_TIMEOUT};
use crate::baseline::{self, Baseline};

/// 3 etcd members, 2 API servers, 4 controllers, 2 konnectivity servers, 2 certificate authorities
/// and cluster-bootstrap.
const PODS: usize = 14;

/// The settings of an install, for the baseline or Pilothouse.
pub(crate) struct Installation<'a> {
    pub(crate) kind: Kind,
    /// The baseline ignores this.
    pub(crate) build: &'a Build,
    pub(crate) cluster_name: &'a str,
    pub(crate) cluster: &'a ManagementCluster,
    pub(crate) begin: ComponentVersions,
    /// The target versions of an upgrade.
    pub(crate) newest: &'a ComponentVersions,
    /// Chart values as `KEY=VALUE`.
    pub(crate) values: Vec<String>,
    /// All changes that this control plane will get.
    pub(crate) changes: &'a [Scenario],
}

/// Installs the control planes at once, each in its own management cluster, and runs `work`. Returns
/// their tenants, which are not removed.
pub(super) async fn with_sides(
    installations: &[Installation<'_>],
    namespace: &str,
    work: impl AsyncFnOnce(&[Side<'_>]) -> Result<()>,
) -> Result<Vec<Tenant>> {
    let mut tenants = Vec::new();
    for installation in installations {
        let tenant = Tenant::new(&installation.cluster.kubeconfig(), namespace).await;
        tenants.push((Helm::new(helm_binary(), tenant.kubeconfig()), tenant));
    }

    let installs = installations.iter().zip(&tenants).map(|(it, (helm, tenant))| it.install(tenant, helm));
    let installed = try_join_all(installs).await?;

    let sides = installations.iter().zip(&installed).map(|(it, (release, hosted, pods))| Side {
        kind: it.kind,
        cluster_name: it.cluster_name,
        tenant: release.tenant(),
        plane: HostedPlane { cluster: it.cluster, release, hosted, pods: *pods },
        newest: it.newest,
        api_servers: Cell::new(API_SERVERS),
    });
    let sides: Vec<_> = sides.collect();
    with_slow_polling(try_join_all(sides.iter().map(Side::until_controllers_work))).await?;

    work(&sides).await?;
    Ok(tenants.into_iter().map(|(_, tenant)| tenant).collect())
}

impl Installation<'_> {
    /// Runs `helm install`. Returns the release, its API and the number of its Pods.
    async fn install<'a>(
        &'a self,
        tenant: &'a Tenant,
        helm: &'a Helm,
    ) -> Result<(Release<'a>, HostedApi<'a>, usize)> {
        let prepared;
        let (release, pods) = match self.kind {
            Kind::Baseline => {
                let images = baseline::Images::loaded(tenant.administrator(), &self.begin).await?;
                prepared = Baseline::prepare(tenant, &images, None, self.api_server_flag()).await?;
                (prepared.release(tenant, helm), baseline::PODS)
            }
            Kind::Pilothouse | Kind::OtherBuild => {
                let values = self.arguments();
                let values: Vec<&str> = values.iter().map(String::as_str).collect();
                (Release::new(tenant, helm, "demo", &values).with_build(self.build), PODS)
            }
        };
        release.install().await;
        let hosted = HostedApi::new(self.cluster, tenant, &release, HEALTHY_TIMEOUT).await;
        Ok((release, hosted, pods))
    }

    /// A compaction on slow disks stalls etcd for about 10 s. One run in five would meet one, on either side.
    fn api_server_flag(&self) -> Option<&'static str> {
        self.changes.contains(&Scenario::AllDisksSlow).then_some("--etcd-compaction-interval=0s")
    }

    /// Returns the Helm arguments for the Pilothouse chart.
    fn arguments(&self) -> Vec<String> {
        let always = [
            format!("kubernetesVersion={}", self.begin.kubernetes),
            format!("etcd.version={}", self.begin.etcd),
            // The management cluster's volumes have the size that the baseline requests.
            "etcd.storage.size=1Gi".to_owned(),
            "etcd.quota=512Mi".to_owned(),
            // No tokens are in use, and the clients reload their kubeconfig within a second.
            "certificateAuthority.rotation.serviceAccountKeyOverlap=10s".to_owned(),
            "certificateAuthority.rotation.certificateAuthorityOverlap=10s".to_owned(),
        ];
        let flag = self.api_server_flag().map(|flag| format!("apiServer.extraArgs={{{flag}}}"));
        let set = always.iter().chain(&flag).chain(&self.values).map(|value| format!("--set={value}"));
        [format!("--values={}", self.build.chart().join("values-ha.yaml").display())]
            .into_iter()
            .chain(set)
            .collect()
    }
}
