//! Keeps the new Pods of a fenced release from starting (ADR 51).
//!
//! `pilothouse fence` sets an annotation and then deletes the existing Pods. Each Pod therefore has
//! to pass the check only once, and can restart its containers while the management API is down.

use std::path::PathBuf;
use std::time::Duration;

use base_names::labels::FENCE;
use base_wait::{CheckResult, Condition, Pace, Progress, wait_for};
use k8s_openapi::api::core::v1::ConfigMap;
use net::health::{State, StatusRegistry};
use net::management_api::{ManagementApi, find};

use crate::{Context, RuntimeError};

/// A release can stay fenced for days.
const PACE: Pace = Pace { longest: Duration::from_secs(10), growth: 1.2, ..Pace::EAGER };

/// The check for the fence annotation on one ConfigMap.
#[derive(Debug)]
pub struct Fence {
    api: ManagementApi,
    config_map: String,
    /// A file on the Pod's memory volume that exists once the check has passed.
    passed: PathBuf,
    registry: StatusRegistry,
}

impl Fence {
    /// Fails if the instance has no access to a management cluster.
    pub fn new(context: &Context, config_map: &str) -> Result<Self, RuntimeError> {
        Ok(Self {
            api: context.management.api()?,
            config_map: config_map.to_owned(),
            passed: context.paths.runtime_directory().join("not-fenced"),
            registry: context.registry.clone(),
        })
    }

    /// Waits until this Pod has seen that the release is not fenced.
    pub async fn until_open(&self) {
        if self.passed.exists() {
            return;
        }
        Box::pin(wait_for(&mut &*self, PACE, self)).await;
        if let Err(error) = base_fs::write_private(&self.passed, b"") {
            tracing::warn!(error = base_telemetry::error_chain(&error), "cannot save the fence check");
        }
    }
}

impl Condition for &Fence {
    type Output = ();

    fn awaits(&self) -> String {
        "permission to start".to_owned()
    }

    async fn check(&mut self) -> CheckResult<()> {
        let found = find::<ConfigMap>(&self.api, &self.config_map).await;
        match found.map(|map| map?.metadata.annotations?.remove(FENCE)) {
            Ok(None) => CheckResult::Met(()),
            Ok(Some(_)) => CheckResult::NotYet(
                "this release is fenced for a move; if no copy of it runs elsewhere, start it with \
                 `pilothouse unfence`"
                    .to_owned(),
            ),
            Err(error) => CheckResult::NotYet(error.summary()),
        }
    }
}

impl Progress for Fence {
    fn waiting(&self, awaits: &str, last_seen: Option<&str>) {
        self.registry.enter(State::Waiting, awaits);
        if let Some(seen) = last_seen {
            self.registry.observed(seen);
        }
    }
}
