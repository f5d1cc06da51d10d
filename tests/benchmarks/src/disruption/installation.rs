//! Installs, measures and removes one control plane. Only one is installed at a time, because even
//! an idle control plane uses a fifth of two cores.

use std::cell::Cell;

use anyhow::Result;
use management_cluster::{ComponentVersions, ManagementCluster};
use test_harness::hosted::{Helm, HostedApi, HostedPlane, Release, Tenant, helm_binary};

use super::side::{Kind, Side};
use super::{API_SERVERS, HEALTHY_TIMEOUT};
use crate::baseline::{self, Baseline};
use crate::cleanup::remove;

/// 3 etcd members, 2 API servers, 4 controllers, 2 konnectivity servers, 2 certificate authorities
/// and cluster-bootstrap.
const PODS: usize = 14;

/// The settings of an install, for the baseline or Pilothouse.
pub(crate) struct Installation<'a> {
    pub(crate) cluster: &'a ManagementCluster,
    pub(crate) begin: ComponentVersions,
    /// The target versions of an upgrade.
    pub(crate) newest: &'a ComponentVersions,
    /// Chart values as `KEY=VALUE`.
    pub(crate) values: Vec<String>,
}

impl Installation<'_> {
    /// Installs the control plane in a namespace that ends in `number`, runs `work` and removes it.
    pub(crate) async fn run(
        &self,
        kind: Kind,
        number: &str,
        work: impl AsyncFnOnce(&Side<'_>) -> Result<()>,
    ) -> Result<()> {
        let administrators = self.cluster.kubeconfig();
        let name = if kind == Kind::Baseline { "baseline" } else { "pilothouse" };
        let tenant = Tenant::new(&administrators, &format!("{name}-{number}")).await;
        let helm = Helm::new(helm_binary(), tenant.kubeconfig());
        let prepared;
        let (release, pods) = match kind {
            Kind::Baseline => {
                let images = baseline::Images::loaded(tenant.administrator(), &self.begin).await?;
                prepared = Baseline::prepare(&tenant, &images, None).await?;
                (prepared.release(&tenant, &helm), baseline::PODS)
            }
            Kind::Pilothouse => {
                let values = self.arguments();
                let values: Vec<&str> = values.iter().map(String::as_str).collect();
                (Release::new(&tenant, &helm, "demo", &values), PODS)
            }
        };
        release.install().await;
        let hosted = HostedApi::new(self.cluster, &tenant, &release, HEALTHY_TIMEOUT).await;
        let side = Side {
            kind,
            tenant: &tenant,
            plane: HostedPlane { cluster: self.cluster, release: &release, hosted: &hosted, pods },
            newest: self.newest,
            api_servers: Cell::new(API_SERVERS),
        };
        side.until_controllers_work().await?;
        work(&side).await?;
        remove(&[&tenant]).await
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
        let set = always.iter().chain(&self.values).map(|value| format!("--set={value}"));
        [Release::values_file("values-ha.yaml")].into_iter().chain(set).collect()
    }
}
