//! One control plane that is installed, measured and removed.
//! Refuses to have two on the nodes at once: one that does nothing takes a fifth of two cores.

use std::cell::{Cell, RefCell};

use anyhow::Result;
use hosted_tests::{Helm, HostedApi, HostedControlPlane, Release, Tenant, helm_binary};
use management_cluster::{ComponentVersions, ManagementCluster};

use super::side::{Kind, Side};
use super::{API_SERVERS, WHOLE_LIMIT};
use crate::floor::{self, Floor};
use crate::removal::remove;

/// 3 etcd, 2 API servers, 2 and 2 controllers, 2 certificate-authorities, 1 cluster-bootstrap.
const PODS: usize = 12;

/// What is installed, of either kind.
pub(crate) struct Installation<'a> {
    pub(crate) cluster: &'a ManagementCluster,
    pub(crate) begin: ComponentVersions,
    /// What an upgrade goes to.
    pub(crate) newest: &'a ComponentVersions,
    /// Of our chart, as `KEY=VALUE`.
    pub(crate) values: Vec<String>,
}

impl Installation<'_> {
    /// Installs it in a namespace whose name ends with `number`, for as long as `work` takes.
    pub(crate) async fn alone(
        &self,
        kind: Kind,
        number: &str,
        work: impl AsyncFnOnce(&Side<'_>) -> Result<()>,
    ) -> Result<()> {
        let administrators = self.cluster.kubeconfig();
        let name = if kind == Kind::Floor { "floor" } else { "ours" };
        let tenant = Tenant::new(&administrators, &format!("{name}-{number}")).await;
        let helm = Helm::new(helm_binary(), tenant.kubeconfig());
        let prepared;
        let (release, pods) = match kind {
            Kind::Floor => {
                let images = floor::Images::loaded(tenant.administrator(), &self.begin).await?;
                prepared = Floor::prepare(&tenant, &images).await?;
                (prepared.release(&tenant, &helm), floor::PODS)
            }
            Kind::Ours => {
                let values = self.arguments();
                let values: Vec<&str> = values.iter().map(String::as_str).collect();
                (Release::new(&tenant, &helm, "demo", &values), PODS)
            }
        };
        release.install().await;
        let hosted = HostedApi::new(self.cluster, &tenant, &release, WHOLE_LIMIT).await;
        let side = Side {
            kind,
            tenant: &tenant,
            plane: HostedControlPlane { cluster: self.cluster, release: &release, hosted: &hosted, pods },
            newest: self.newest,
            values: RefCell::default(),
            api_servers: Cell::new(API_SERVERS),
        };
        side.until_at_work().await?;
        work(&side).await?;
        remove(&[&tenant]).await
    }

    /// For helm, of our chart.
    fn arguments(&self) -> Vec<String> {
        let always = [
            format!("kubernetesVersion={}", self.begin.kubernetes),
            format!("etcd.version={}", self.begin.etcd),
            // The volumes of the management cluster are as large as the floor wants them.
            "etcd.storage.size=1Gi".to_owned(),
            "etcd.quota=512Mi".to_owned(),
        ];
        let set = always.iter().chain(&self.values).map(|value| format!("--set={value}"));
        [Release::values_file("values-ha.yaml")].into_iter().chain(set).collect()
    }
}
