//! The changes that an operator makes, with their JSON format. No I/O.

use std::collections::BTreeMap;

use base_names::Component;
use pki_certificates::RotationTarget;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::fault::{Place, Target};

/// Values of the chart by their dotted key, such as `logging.level`.
pub type Values = BTreeMap<String, Value>;

/// Converts a JSON object with dotted keys. Panics on any other JSON value.
#[must_use]
pub fn values(object: Value) -> Values {
    serde_json::from_value(object).expect("a JSON object")
}

/// Returns the flags that set `values`. Helm and `pilothouse up` have the same ones.
pub(crate) fn set_flags(values: &Values) -> Vec<String> {
    values.iter().map(|(key, value)| format!("--set-json={key}={value}")).collect()
}

/// Something that an operator does to a running control plane.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Change {
    /// Sets values that must be applied.
    Set(Values),
    /// Sets values that must be rejected, either at once or by the new processes.
    SetForbidden(Values),
    /// Like [`Self::SetForbidden`], without the chart's lookups, as Argo CD does.
    SyncForbidden(Values),
    /// Undoes the last of the three changes above.
    RollBack,
    /// Changes a flag of the API servers, and rolls back as soon as a new Pod exists.
    AbortRollout,
    /// Sets valid values with which a Pod cannot run, and rolls back once the status has reported that.
    /// The API must keep serving.
    TryUnworkable(Values),
    /// Pauses the control plane, and resumes it with a rollback.
    Pause,
    /// Rotates a key or the CAs.
    Rotate(RotationTarget),
    /// Revokes all admin kubeconfigs.
    RevokeAdminKubeconfig,
    /// Restarts the replicas of a component one at a time.
    Restart(Component),
    /// Stops the whole control plane and starts it again.
    DownAndUp,
    /// Waits until the control plane hibernates.
    Sleep,
    /// Removes the control plane with its state, and restores it from its backup.
    Restore {
        /// The state at the end of this step of the plan, where 0 is the start.
        step: usize,
    },
    /// Runs `pilothouse restore`.
    RestoreInPlace {
        /// The state at the end of this step of the plan, where 0 is the start.
        step: usize,
    },
    /// Scales etcd, and then back to three members.
    ScaleEtcd {
        /// The number of members in between.
        members: usize,
        /// Whether a fault may kill a leaving member. The kubelet does not restart the containers of a
        /// terminating Pod, so the operator may then have to scale up.
        may_lose_quorum: bool,
    },
    /// Upgrades Kubernetes to the newest version.
    UpgradeKubernetes,
    /// Upgrades etcd to the newest version.
    UpgradeEtcd,
    /// Drains and uncordons a node that runs an API server.
    Drain,
    /// Defragments an etcd member.
    Defragment(Target),
    /// Saves a snapshot of an etcd member. If that succeeds, the snapshot must be restorable.
    Snapshot(Target),
}

impl Change {
    /// Returns the step whose data this change brings back.
    #[must_use]
    pub fn restored_step(&self) -> Option<usize> {
        match self {
            Self::Restore { step } | Self::RestoreInPlace { step } => Some(*step),
            _ => None,
        }
    }

    /// Returns whether the change ends with its own rollback.
    #[must_use]
    pub fn undoes_itself(&self) -> bool {
        matches!(self, Self::AbortRollout | Self::TryUnworkable(_) | Self::Pause)
    }

    /// Returns the only place in which tests can make this change, if there is just one.
    #[must_use]
    pub fn only_in(&self) -> Option<Place> {
        match self {
            Self::DownAndUp | Self::Snapshot(_) => Some(Place::Local),
            Self::SyncForbidden(_)
            | Self::AbortRollout
            | Self::TryUnworkable(_)
            | Self::Pause
            | Self::ScaleEtcd { .. }
            | Self::UpgradeKubernetes
            | Self::UpgradeEtcd
            | Self::Drain => Some(Place::Hosted),
            _ => None,
        }
    }
}
