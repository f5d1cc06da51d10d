//! Measures single installs of Pilothouse and the baseline, each in a temporary namespace.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use test_harness::hosted::{Helm, Release, Tenant, helm_binary};

use super::footprint::{self, CpuTime, Footprint};
use super::install::Observer;
use crate::baseline::{self, Baseline, Images};
use crate::cleanup::remove;
use crate::machine;
use crate::sample::Sample;

/// 3 etcd members, 2 API servers, 4 controllers, 2 konnectivity servers, 2 certificate authorities
/// and cluster-bootstrap.
const PODS: usize = 14;
/// The time over which CPU use is sampled before an install.
const CPU_SAMPLE_TIME: Duration = Duration::from_secs(2);

impl Kind {
    /// Returns the Helm argument that selects this kind.
    pub(crate) fn set(self) -> String {
        format!("--set=images.supervisorDelivery={}", self.supervisors)
    }
}

/// The results of all rounds of one kind.
#[derive(Debug, Default)]
pub(crate) struct Installs {
    pub(crate) helm: Sample,
    pub(crate) api_ready: Sample,
    pub(crate) all_ready: Sample,
    /// Container restarts before the Pods became Ready, summed over all rounds.
    pub(crate) restarts: i32,
    pub(crate) footprints: Vec<Footprint>,
    /// From `helm install` until all Pods were Ready.
    pub(crate) work: Vec<CpuTime>,
    /// CPU use before each install, in percent.
    pub(crate) busy: Sample,
}

/// The settings that all rounds share.
pub(crate) struct Rounds<'a> {
    pub(crate) observer: Observer<'a>,
    pub(crate) images: &'a Images,
    /// The delay between ready Pods and the memory measurement.
    pub(crate) settle: Duration,
}

/// A way to deliver the supervisors to the Pods.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Kind {
    /// The prefix of the namespace names.
    name: &'static str,
    /// The label in progress output, padded to a common width.
    label: &'static str,
    /// The value of `images.supervisorDelivery`.
    pub(crate) supervisors: &'static str,
}

/// The chart's default.
pub(crate) const COPIED: Kind =
    Kind { name: "copied", label: "Pilothouse               ", supervisors: "InitContainer" };
/// With image volumes.
pub(crate) const MOUNTED: Kind =
    Kind { name: "mounted", label: "Pilothouse, image volumes", supervisors: "ImageVolume" };

impl Rounds<'_> {
    /// Measures one Pilothouse install. The very first install runs with a cold page cache.
    pub(crate) async fn pilothouse(&self, round: u32, kind: Kind, installs: &mut Installs) -> Result<()> {
        let tenant =
            Tenant::new(&self.observer.cluster.kubeconfig(), &format!("{}-{round}", kind.name)).await;
        let helm = Helm::new(helm_binary(), tenant.kubeconfig());
        let values = Release::values_file("values-ha.yaml");
        // The management cluster's volumes have the size that the baseline requests.
        let sizes = ["--set=etcd.storage.size=1Gi", "--set=etcd.quota=512Mi"];
        let release = Release::new(&tenant, &helm, "demo", &[&values, sizes[0], sizes[1], &kind.set()]);
        self.one(&format!("round {round}: {}", kind.label), &tenant, &release, PODS, installs).await
    }

    /// Measures one baseline install.
    pub(crate) async fn baseline(&self, round: u32, installs: &mut Installs) -> Result<()> {
        let tenant = Tenant::new(&self.observer.cluster.kubeconfig(), &format!("baseline-{round}")).await;
        let helm = Helm::new(helm_binary(), tenant.kubeconfig());
        let prepared = Baseline::prepare(&tenant, self.images).await?;
        let release = prepared.release(&tenant, &helm);
        let label = format!("round {round}: {:25}", "baseline");
        self.one(&label, &tenant, &release, baseline::PODS, installs).await
    }

    async fn one(
        &self,
        what: &str,
        tenant: &Tenant,
        release: &Release<'_>,
        pods: usize,
        installs: &mut Installs,
    ) -> Result<()> {
        let busy = machine::busy(CPU_SAMPLE_TIME).await?;
        let cpu_seconds = machine::cpu_seconds()?;
        let seen = self.observer.install(tenant, release, pods).await.with_context(|| what.to_owned())?;
        let (Some(api_ready), Some(all_ready)) = (seen.api_ready, seen.all_ready) else {
            bail!("{what}: {seen:?} after {:?}; {:#?}", self.observer.timeout, release.pods().await);
        };
        let now = release.pods().await;
        let work = CpuTime::since(cpu_seconds, self.observer.cluster, &now)?;
        let restarts = now.iter().map(|pod| pod.restarts).sum::<i32>();
        tokio::time::sleep(self.settle).await;
        let footprint = footprint::of(self.observer.cluster, &now)?;
        println!(
            "{what}  helm {:.1} s, API ready {api_ready:.1} s, all Ready {all_ready:.1} s, {restarts} restarts, \
              {:.1} s CPU ({:.1} upstream, {:.1} Pilothouse), {:.0} MiB ({:.1} Pilothouse), \
              {busy:.0}% CPU use before",
            seen.helm,
            work.machine,
            work.upstream,
            work.pilothouse,
            footprint.total(),
            footprint.pilothouse
        );
        installs.busy.0.push(busy);
        installs.helm.0.push(seen.helm);
        installs.api_ready.0.push(api_ready);
        installs.all_ready.0.push(all_ready);
        installs.restarts += restarts;
        installs.footprints.push(footprint);
        installs.work.push(work);
        remove(&[tenant]).await
    }
}
