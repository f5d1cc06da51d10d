//! Installs many small control planes concurrently, each in its own tenant's namespace.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::try_join_all;
use hosted_tests::{Helm, Release, Tenant, helm_binary};

use super::footprint::{self, Footprint};
use super::install::Observer;
use super::rounds::Kind;
use crate::cleanup::remove;
use crate::sample::Sample;

/// etcd, the API server, both controllers, konnectivity, certificate-authority and cluster-bootstrap.
const PODS: usize = 7;

/// The results of one batch of concurrent installs.
pub(crate) struct ConcurrentInstalls {
    /// The value of `images.supervisorDelivery`.
    pub(crate) supervisors: &'static str,
    pub(crate) installed: usize,
    /// Seconds, only for the control planes that became ready in time.
    pub(crate) api_ready: Sample,
    pub(crate) all_ready: Sample,
    pub(crate) restarts: i32,
    pub(crate) footprints: Vec<Footprint>,
    pub(crate) timeout: Duration,
}

/// Installs and measures `count` control planes.
pub(crate) async fn install(
    observer: Observer<'_>,
    kind: Kind,
    count: usize,
    settle: Duration,
) -> Result<ConcurrentInstalls> {
    let mut tenants = Vec::new();
    for number in 1..=count {
        tenants.push(Tenant::new(&observer.cluster.kubeconfig(), &format!("tenant-{number}")).await);
    }
    let helms: Vec<Helm> =
        tenants.iter().map(|tenant| Helm::new(helm_binary(), tenant.kubeconfig())).collect();
    let (values, kind_set) = (Release::values_file("values-small.yaml"), kind.set());
    let releases: Vec<Release<'_>> = tenants
        .iter()
        .zip(&helms)
        .map(|(tenant, helm)| Release::new(tenant, helm, "demo", &[&values, &kind_set]))
        .collect();
    let installations =
        tenants.iter().zip(&releases).map(|(tenant, release)| observer.install(tenant, release, PODS));
    let seen = try_join_all(installations).await?;
    tokio::time::sleep(settle).await;
    let mut footprints = Vec::new();
    let mut restarts = 0;
    for (release, seen) in releases.iter().zip(&seen) {
        let pods = release.pods().await;
        restarts += pods.iter().map(|pod| pod.restarts).sum::<i32>();
        if seen.all_ready.is_some() {
            footprints.push(footprint::of(observer.cluster, &pods)?);
        } else {
            println!("not ready: {pods:#?}");
        }
    }
    remove(&tenants.iter().collect::<Vec<_>>()).await?;
    let concurrent = ConcurrentInstalls {
        supervisors: kind.supervisors,
        installed: count,
        api_ready: Sample(seen.iter().filter_map(|seen| seen.api_ready).collect()),
        all_ready: Sample(seen.iter().filter_map(|seen| seen.all_ready).collect()),
        restarts,
        footprints,
        timeout: observer.timeout,
    };
    println!("{count} at once, {}: {}", kind.supervisors, concurrent.summary());
    Ok(concurrent)
}

impl ConcurrentInstalls {
    /// Returns a one-line summary.
    pub(crate) fn summary(&self) -> String {
        format!(
            "{} of {} APIs were ready within {} s, and {} had all Pods Ready; p50 {:.1} s and {:.1} s, \
             p99 {:.1} s and {:.1} s",
            self.api_ready.0.len(),
            self.installed,
            self.timeout.as_secs(),
            self.all_ready.0.len(),
            self.api_ready.median(),
            self.all_ready.median(),
            self.api_ready.percentile(99.0),
            self.all_ready.percentile(99.0),
        )
    }
}
