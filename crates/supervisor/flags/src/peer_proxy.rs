//! Whether an API server forwards what it does not serve to a peer, by its version and the user's arguments. Pure.
//! Refuses to judge the arguments: what is no feature gate and no version kube-apiserver refuses itself.

use crate::KubernetesVersion;
use crate::argument::{ArgumentError, entries};

/// The first minor version in which the feature is beta, and on unless somebody turns it off.
const ON_SINCE: u32 = 36;
const GATE: &str = "UnknownVersionInteroperabilityProxy";
/// The gate of all beta features that are not named themselves.
const ALL_BETA: &str = "AllBeta";

/// Whether the feature is on. Where it is off, kube-apiserver ends at once if it is given --peer-ca-file.
pub(crate) fn peer_proxy_is_on(version: KubernetesVersion, user: &[String]) -> Result<bool, ArgumentError> {
    let gates = entries(user, "feature-gates")?;
    let given = |gate: &str| gates.iter().rev().find_map(|entry| value_of(gate, entry));
    let emulated = entries(user, "emulated-version")?.iter().find_map(|entry| minor(entry));
    let on = given(GATE).or_else(|| given(ALL_BETA)).unwrap_or(true);
    Ok(on && emulated.unwrap_or(version.minor()) >= ON_SINCE)
}

/// Of `Gate=false` or `kube:Gate=false`, in any spelling that Go's `strconv.ParseBool` takes; none if it is another gate's.
fn value_of(gate: &str, entry: &str) -> Option<bool> {
    let (name, value) = entry.strip_prefix("kube:").unwrap_or(entry).split_once('=')?;
    let off = ["false", "f", "0"].contains(&value.trim().to_ascii_lowercase().as_str());
    (name.trim() == gate).then_some(!off)
}

/// 35 of `1.35` or `kube=1.35`.
fn minor(emulated: &str) -> Option<u32> {
    emulated.strip_prefix("kube=").unwrap_or(emulated).split('.').nth(1)?.parse().ok()
}
