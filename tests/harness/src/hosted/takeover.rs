//! Observes how a standby takes over the Lease of a failed leader.

use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::Api;
use tokio::time::Instant;

use crate::hosted::{HostedPlane, PodView, Tenant};
use crate::{NetworkNamespace, eventually};

/// Covers the kubelet's backoff and a start on busy cores.
const TIMEOUT: Duration = Duration::from_secs(300);

/// One change of the leader.
#[derive(Debug)]
pub struct Takeover {
    /// The time from the fault until the Lease had a new holder.
    pub took: Duration,
    /// Whether a standby's supervisor released the Lease.
    pub released_by_standby: bool,
}

impl Takeover {
    /// Waits for a healthy control plane, and applies `fault` to the leader of two replicas.
    pub async fn after(
        plane: &HostedPlane<'_>,
        tenant: &Tenant,
        component: Component,
        fault: impl FnOnce(&PodView),
    ) -> Self {
        plane.until_healthy(TIMEOUT).await;

        let (network, configuration) =
            (NetworkNamespace::enter(plane.cluster, 1), plane.hosted.configuration().await);
        let client = network.run(async { kube::Client::try_from(configuration).unwrap() }).await;
        let read = async || {
            let leases = Api::<Lease>::namespaced(client.clone(), "kube-system");
            network
                .run(async move { leases.get(component.name()).await.ok()?.spec })
                .await
                .unwrap_or_default()
        };

        let old = eventually("the leader has led for some seconds", TIMEOUT, async || {
            let lease = read().await;
            let led = lease
                .renew_time
                .zip(lease.acquire_time)
                .map(|(to, from)| to.0.duration_since(from.0).as_secs());
            lease.holder_identity.filter(|_| led >= Some(3)).ok_or(led)
        })
        .await;

        let leader = plane.leader(1, component).await;
        let standby = plane.pods_of(component).await.into_iter().find(|pod| pod.uid != leader.uid).unwrap();
        let releases = async || {
            let log =
                tenant.kubectl(&["logs", &standby.name, "--container", component.name()]).await.unwrap();
            log.matches("released the leader Lease of a container").count()
        };

        let (before, began) = (releases().await, Instant::now());
        fault(&leader);
        eventually("the Lease has a new holder", TIMEOUT, async || {
            read().await.holder_identity.filter(|new| !new.is_empty() && *new != old).ok_or(&old)
        })
        .await;

        let takeover = Self { took: began.elapsed(), released_by_standby: releases().await > before };
        println!("{} with {} earlier restarts: {takeover:?}", leader.name, leader.restarts);
        takeover
    }
}
