//! Determines whether kube-apiserver's mixed version proxy is enabled. No I/O.

use crate::KubernetesVersion;
use crate::argument::{ArgumentError, entries};
use crate::feature_gates::beta_gate;

/// The first minor version in which the feature is beta and enabled by default.
const ENABLED_SINCE: u32 = 36;
const GATE: &str = "UnknownVersionInteroperabilityProxy";

/// Returns whether the feature is enabled. If it is not, `--peer-ca-file` makes kube-apiserver
/// exit. Malformed gates are left for kube-apiserver to reject.
pub(crate) fn peer_proxy_enabled(version: KubernetesVersion, user: &[String]) -> Result<bool, ArgumentError> {
    let on = beta_gate(GATE, &entries(user, "feature-gates")?).unwrap_or(true);
    Ok(on && version.effective().minor() >= ENABLED_SINCE)
}
