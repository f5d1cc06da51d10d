//! Reads the entries of the user's `--feature-gates`. No I/O.

/// The gate for all beta features that are not set individually.
const ALL_BETA: &str = "AllBeta";

/// Returns the value that `entries` give to a beta gate, or `None` if it keeps its default.
pub(crate) fn beta_gate(gate: &str, entries: &[String]) -> Option<bool> {
    let given = |gate: &str| entries.iter().rev().find_map(|entry| value_of(gate, entry));
    given(gate).or_else(|| given(ALL_BETA))
}

/// Parses `Gate=false` or `kube:Gate=false`, in any spelling of Go's `strconv.ParseBool`. Returns
/// `None` for another gate.
fn value_of(gate: &str, entry: &str) -> Option<bool> {
    let (name, value) = entry.trim_prefix("kube:").split_once('=')?;
    let off = ["false", "f", "0"].contains(&value.trim().to_ascii_lowercase().as_str());
    (name.trim() == gate).then_some(!off)
}
