//! Decides whether the snapshot of another cluster may be imported, and finds the values that keep
//! that cluster's settings (`docs/design/backup.md#import`).
//!
//! [`values_file`] serves the operator before the migration. [`check_snapshot`] repeats the
//! comparison before etcd serves the data.

mod differences;
mod kubeadm;
mod oidc;
mod report;
mod setting;
mod snapshot;
#[cfg(test)]
mod tests;

pub use report::{InputError, values_file};
pub use snapshot::{CONFIG_MAPS, Rejection, changed_settings, check_snapshot};

/// The data of ConfigMaps in `kube-system`, by name and key.
type ConfigMaps = std::collections::BTreeMap<String, std::collections::BTreeMap<String, String>>;
