//! The feature gates of kube-apiserver that Pilothouse turns off. No I/O.

use crate::argument::{ArgumentError, entries};
use crate::feature_gates::beta_gate;
use crate::version::KubernetesVersion;

/// A beta gate that is on by default.
#[derive(Debug, Clone, Copy)]
pub struct DisabledGate {
    name: &'static str,
    /// The minor versions in which the gate is known to be beta. A later version may lock or remove it, and
    /// would then reject the flag.
    minors: &'static [u32],
}

impl DisabledGate {
    /// For `lowPower`. The gate pauses a slow watch instead of closing it, at the cost of a 100 ms timer in
    /// each cache.
    pub(crate) const STALL_RESUME: Self = Self { name: "WatchCacheStallResume", minors: &[38] };
    /// For kine, which gives a streamed page a later revision than its content. A watch from that revision
    /// would miss the writes in between.
    pub const RANGE_STREAM: Self = Self { name: "EtcdRangeStream", minors: &[37, 38] };

    /// Returns the argument that turns the gate off, unless `arguments` decide on it. kube-apiserver merges
    /// repeated `--feature-gates`.
    pub fn argument(
        self,
        version: KubernetesVersion,
        arguments: &[String],
    ) -> Result<Option<String>, ArgumentError> {
        let gates = entries(arguments, "feature-gates")?;
        let has_gate = self.minors.contains(&version.effective().minor());
        if !has_gate || beta_gate(self.name, &gates).is_some() {
            return Ok(None);
        }

        // kube-apiserver rejects a mix of gates with and without the prefix.
        let prefix = if gates.iter().any(|it| it.starts_with("kube:")) { "kube:" } else { "" };
        Ok(Some(format!("--feature-gates={prefix}{}=false", self.name)))
    }
}
