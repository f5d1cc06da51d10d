//! Releases the Lease of another replica whose whole container has exited.

use std::time::Duration;

use base_names::Component;
use base_telemetry::error_chain;
use k8s_openapi::api::coordination::v1::Lease;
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
    pub(crate) async fn check(&mut self, lease: &Lease, client: &LeaderLease) -> Option<Duration> {
        let pod = replica_of(holder_of(lease), &self.own_pod)?;
        let spec = lease.spec.as_ref()?;
        let version = version_of(lease)?;
        let now = self.origin.elapsed();

        if let Some(renewed_at) = &spec.renew_time {
            let age = Timestamp::now().duration_since(renewed_at.0);
            // After a fresh renewal, there is nothing to check until the next one is overdue.
            if let Some(until_overdue) = self.renewals.renewed(version, age, now) {
                return Some(until_overdue);
            }
        }

        // The Pod is looked up only if the renewal is overdue, and the limit on lookups allows it.
        let Some(pause) = self.renewals.observe(version, now) else {
            return Some(OVERDUE_AFTER);
        };

        let error = match find::<Pod>(&self.api, pod).await {
            Ok(Some(found)) if has_exited(&found, self.component.name(), spec) => {
                match client.release(lease.clone()).await {
                    Ok(true) => {
                        tracing::info!(pod, "released the leader Lease of a container that has exited");
                        return None;
                    }
                    // The Lease has changed since it was read.
                    Ok(false) => return Some(pause),
                    Err(error) => error_chain(&error),
                }
            }
            // Nothing proves an exit. Even a missing Pod does not, because the containers of a
            // force-deleted Pod may still run.
            Ok(_) => return Some(pause),
            Err(error) => error_chain(&error),
        };
        tracing::warn!(pod, error, "the leader has not renewed its Lease, which may have to expire");
        Some(OVERDUE_AFTER)
    }
}
