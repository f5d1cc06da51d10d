//! Keeps the new instances of a fenced control plane from starting (ADRs 51 and 74).
//!
//! `pilothouse fence` or `restore` sets an annotation and then deletes the existing Pods. Each Pod
//! therefore has to pass the check only once, and can restart its containers while the management API is
//! down. On one machine, a file takes the place of the annotation.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base_names::labels::FENCE;
use base_wait::{CheckResult, Condition, Pace, Progress, wait_for};
use k8s_openapi::api::core::v1::ConfigMap;
use net::health::{State, StatusRegistry};
use net::management_api::{ManagementApi, find};

use crate::config::process::Location;
use crate::{Context, RuntimeError};

/// A restore fences for seconds, and a move can leave a release fenced for days.
const PACE: Pace = Pace { longest: Duration::from_secs(10), ..Pace::EAGER };

/// The value of a fence that `pilothouse restore` has set begins with this text.
pub const RESTORE_FENCE: &str = "restore ";

/// Returns the file that fences a control plane on one machine.
#[must_use]
pub fn fence_file(record: &Path) -> PathBuf {
    record.with_added_extension("fence")
}

/// The check for the fence on one record.
#[derive(Debug)]
pub struct Fence {
    place: Place,
    registry: StatusRegistry,
}

#[derive(Debug)]
enum Place {
    File(PathBuf),
    ConfigMap {
        api: ManagementApi,
        name: String,
        /// A file on the Pod's memory volume that exists once the check has passed.
        passed: PathBuf,
    },
}

impl Fence {
    /// Fails if the record is a ConfigMap, and the instance has no access to a management cluster.
    pub fn new(context: &Context, record: &Location) -> Result<Self, RuntimeError> {
        let place = match record {
            Location::Path(record) => Place::File(fence_file(record)),
            Location::Object(name) => Place::ConfigMap {
                api: context.management.api()?,
                name: name.clone(),
                passed: context.paths.runtime_directory().join("not-fenced"),
            },
        };
        Ok(Self { place, registry: context.registry.clone() })
    }

    /// Waits until this instance has seen that the control plane is not fenced.
    pub async fn until_open(&self) {
        let is_open = match &self.place {
            Place::File(path) => !path.exists(),
            Place::ConfigMap { passed, .. } => passed.exists(),
        };
        if is_open {
            return;
        }
        Box::pin(wait_for(&mut &*self, PACE, self)).await;
        if let Place::ConfigMap { passed, .. } = &self.place
            && let Err(error) = base_fs::write_private(passed, b"")
        {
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
        let value = match &self.place {
            Place::File(path) => Ok(path.exists().then(|| RESTORE_FENCE.to_owned())),
            Place::ConfigMap { api, name, .. } => {
                find::<ConfigMap>(api, name).await.map(|map| map?.metadata.annotations?.remove(FENCE))
            }
        };
        match value {
            Ok(None) => CheckResult::Met(()),
            Ok(Some(value)) if value.starts_with(RESTORE_FENCE) => CheckResult::NotYet(
                "`pilothouse restore` has stopped the API servers; if it was interrupted, run it again, or \
                 run `pilothouse unfence`"
                    .to_owned(),
            ),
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
