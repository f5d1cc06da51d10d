//! The feature gate of the watch caches that `lowPower` turns off.

use crate::feature_gates::beta_gate;
use crate::version::KubernetesVersion;

/// Pauses a slow watch instead of closing it, at the cost of a 100 ms timer in each cache.
const STALL_RESUME: &str = "WatchCacheStallResume";
/// The minor versions in which that gate is known to be beta. A later version may lock or remove it, and
/// would then reject the flag.
const STALL_RESUME_MINORS: &[u32] = &[38];

/// Returns the argument that turns [`STALL_RESUME`] off, unless the `user_gates` decide on it.
/// kube-apiserver merges repeated `--feature-gates`.
pub(crate) fn low_power_gate(version: KubernetesVersion, user_gates: &[String]) -> Option<String> {
    let has_gate = STALL_RESUME_MINORS.contains(&version.effective().minor());
    if !has_gate || beta_gate(STALL_RESUME, user_gates).is_some() {
        return None;
    }

    // kube-apiserver rejects a mix of gates with and without the prefix.
    let prefix = if user_gates.iter().any(|it| it.starts_with("kube:")) { "kube:" } else { "" };
    Some(format!("--feature-gates={prefix}{STALL_RESUME}=false"))
}
