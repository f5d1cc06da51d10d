//! Schedules the switch to a CA that has replaced another in one step
//! (`docs/design/keys.md#replaced-ca`). No I/O.

use std::time::Duration;

use pki_certificates::provided::{public_keys, subject, trust_anchor, validity};
use pki_certificates::{bundle_fingerprints, pem_blocks};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

/// The period in which the child trusts both the old and the new CAs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Switch {
    /// The fingerprints of the new bundle.
    target: Vec<String>,
    pub(super) start: OffsetDateTime,
    pub(super) end: OffsetDateTime,
}

impl Switch {
    /// Schedules the switch from the bundle `old` to the bundle `new`. It ends before the old CAs or
    /// the `certificates` in use expire.
    ///
    /// Returns `None` if no switch is needed: `new` adds no CA, drops no CA, or has an overlap of
    /// its own. An invalid bundle gets no switch either.
    pub(super) fn plan(
        old: &str,
        new: &str,
        certificates: &[String],
        overlap: Duration,
        now: OffsetDateTime,
    ) -> Option<Self> {
        let dropped = only_in(old, new);
        let added = only_in(new, old);
        let has_own_overlap = shares_a_ca(old, new) && keeps_all(old, new, certificates, now);
        if added.is_empty() || dropped.is_empty() || has_own_overlap {
            return None;
        }

        let deadline = switch_deadline(&dropped, certificates)?;
        // Whole seconds are easier to read in messages.
        let now = now.replace_nanosecond(0).ok()?;
        // After the deadline, no time remains, and the switch ends at once.
        let remaining = Duration::try_from(deadline - now).unwrap_or(Duration::ZERO);

        // A renewed CA keeps its name. Any other may be a mistake, so the operator gets time to undo it.
        let is_renewal = added.iter().all(|ca| dropped.iter().any(|it| subject(it) == subject(ca)));
        let delay = if is_renewal { Duration::ZERO } else { overlap.min(remaining / 2) };
        let start = now + delay;
        let end = start + overlap.min(remaining.saturating_sub(delay));
        Some(Self { target: bundle_fingerprints(new.as_bytes()).ok()?, start, end })
    }

    /// Returns the schedule, for the status and the log.
    pub(super) fn describe(&self) -> String {
        format!(
            "trusts both CAs from {} to {}; changes certificates at {}",
            self.start,
            self.end,
            self.midpoint()
        )
    }

    /// Returns whether `bundle` is the new bundle of this switch.
    pub(super) fn leads_to(&self, bundle: &str) -> bool {
        bundle_fingerprints(bundle.as_bytes()).is_ok_and(|it| it == self.target)
    }

    pub(super) fn length(&self) -> Duration {
        (self.end - self.start).unsigned_abs()
    }

    /// Returns when the child gets certificates from the new CA. The middle leaves equal margins for
    /// peers that switch earlier and for peers that switch later.
    pub(super) fn midpoint(&self) -> OffsetDateTime {
        self.start + self.length() / 2
    }
}

/// Returns when the last of the `dropped` CAs or the first of the `certificates` expires, whichever is
/// earlier. Returns `None` if no dropped CA is readable.
fn switch_deadline(dropped: &[String], certificates: &[String]) -> Option<OffsetDateTime> {
    let expiry = |pem: &String| validity(pem).ok().map(|(_, end)| end);
    let last_ca_expiry = dropped.iter().filter_map(expiry).max()?;
    Some(certificates.iter().filter_map(expiry).fold(last_ca_expiry, Ord::min))
}

/// Returns the CAs of `bundle` whose keys are not in `other`.
pub(super) fn only_in(bundle: &str, other: &str) -> Vec<String> {
    pem_blocks(bundle, "CERTIFICATE").into_iter().filter(|ca| !shares_a_ca(ca, other)).collect()
}

/// Returns whether both bundles have a CA with the same key. An invalid bundle has no keys.
pub(super) fn shares_a_ca(bundle: &str, other: &str) -> bool {
    let keys = public_keys(other).unwrap_or_default();
    public_keys(bundle).unwrap_or_default().iter().any(|key| keys.contains(key))
}

/// Returns whether `new` verifies every certificate that `old` verifies.
pub(super) fn keeps_all(old: &str, new: &str, certificates: &[String], now: OffsetDateTime) -> bool {
    let verifies = |bundle: &str, chain: &str| trust_anchor(chain, bundle, now).is_some();
    certificates.iter().all(|chain| verifies(new, chain) || !verifies(old, chain))
}
