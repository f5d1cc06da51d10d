//! Releases the Lease of another replica whose whole container has exited.

use std::time::Duration;

use base_names::Component;
use base_telemetry::error_chain;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use net::management_api::{ManagementApi, find};
use supervisor_runtime::config::process::Location;
use supervisor_runtime::{Context, RuntimeError};
use tokio::time::Instant;

use crate::controllers::lease::{LeaderLease, holder_of, version_of};
use crate::controllers::takeover::{OVERDUE_AFTER, Renewals, has_exited, replica_of};

/// Checks on the leader through the management cluster.
pub(crate) struct Standby {
    api: ManagementApi,
    own_pod: String,
    component: Component,
    renewals: Renewals,
    /// The origin of the times in `renewals`.
    origin: Instant,
}

/// The result of an attempt to release another replica's Lease.
enum Outcome {
    Released,
    NoProofOfExit,
    /// Another process has written the Lease since it was read.
    LeaseChanged,
}

impl Standby {
    /// Returns `None` unless the replicas coordinate through a management cluster.
    pub(crate) fn new(context: &Context) -> Result<Option<Self>, RuntimeError> {
        // The restart lock is an object only if there is a management cluster.
        let Some(Location::Object(_)) = context.config.state.restart_lock else { return Ok(None) };
        Ok(Some(Self {
            api: context.management.api()?,
            own_pod: context.instance.clone(),
            component: context.registry.document().component,
            renewals: Renewals::default(),
            origin: Instant::now(),
        }))
    }

    /// Releases `lease` if its holder has exited. Returns the pause before the next read, or `None` if
    /// no other replica holds it.
    pub(crate) async fn release_if_exited(
        &mut self,
        lease: &Lease,
        client: &LeaderLease,
    ) -> Option<Duration> {
        let pod = replica_of(holder_of(lease), &self.own_pod)?;
        let spec = lease.spec.as_ref()?;
        let version = version_of(lease)?;
        let now = self.origin.elapsed();

        if let Some(renewed_at) = &spec.renew_time {
            let age = Timestamp::now().duration_since(renewed_at.0);
            // After a fresh renewal, there is nothing to check until the next one is overdue.
            if let Some(until_overdue) = self.renewals.record_fresh_renewal(version, age, now) {
                return Some(until_overdue);
            }
        }

        // The Pod is looked up only if the renewal is overdue, and the limit on lookups allows it.
        let Some(pause) = self.renewals.try_claim_lookup(version, now) else {
            return Some(OVERDUE_AFTER);
        };

        match self.look_up_and_release(pod, lease, spec, client).await {
            Ok(Outcome::Released) => {
                tracing::info!(pod, "released the leader Lease of a container that has exited");
                None
            }
            Ok(Outcome::NoProofOfExit | Outcome::LeaseChanged) => Some(pause),
            Err(error) => {
                tracing::warn!(pod, error, "the leader has not renewed its Lease, which may have to expire");
                Some(OVERDUE_AFTER)
            }
        }
    }

    /// Looks up the holder's `pod`, and releases `lease` if that proves an exit. The error is for the log.
    async fn look_up_and_release(
        &self,
        pod: &str,
        lease: &Lease,
        spec: &LeaseSpec,
        client: &LeaderLease,
    ) -> Result<Outcome, String> {
        let found = find::<Pod>(&self.api, pod).await.map_err(|error| error_chain(&error))?;
        // A missing Pod proves nothing, because the containers of a force-deleted Pod may still run.
        if !found.is_some_and(|found| has_exited(&found, self.component.name(), spec)) {
            return Ok(Outcome::NoProofOfExit);
        }

        let is_released = client.release(lease.clone()).await.map_err(|error| error_chain(&error))?;
        Ok(if is_released { Outcome::Released } else { Outcome::LeaseChanged })
    }
}
