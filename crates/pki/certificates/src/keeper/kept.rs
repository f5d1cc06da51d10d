//! One leaf as it is kept: what lies on disk, which names it should carry, when the next try may be made.
//! Refuses I/O; the keeper looks, asks and stores.

use std::time::Duration;

use base_wait::Backoff;
use net_health::{CertificateStatus, ReloadBehaviour};
use time::OffsetDateTime;
use tokio::time::Instant;

use crate::due::{BACKDATED, renew_at};
use crate::{
    CommonName, Expected, FreshLeaf, LeafFacts, LeafName, Observed, Profile, Reason, Verdict, identities,
    verdict,
};

/// Tries after a failed renewal: the first soon, later ones up to this long apart.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// What is known about one leaf while the supervisor runs.
pub(super) struct KeptLeaf {
    pub(super) profile: Profile,
    pub(super) reload: ReloadBehaviour,
    pub(super) observed: Observed,
    pub(super) names: Option<Vec<LeafName>>,
    /// Fingerprint of the CA that signs such leaves now.
    pub(super) signer: Option<String>,
    /// Issued, but begins only later by this machine's clock; forgotten with the failure that this is.
    pub(super) early: Option<FreshLeaf>,
    pub(super) last_failure: Option<String>,
    backoff: Backoff,
    not_before: Instant,
}

impl KeptLeaf {
    pub(super) fn new(profile: Profile, reload: ReloadBehaviour, observed: Observed) -> Self {
        let backoff = backoff(&observed);
        Self {
            profile,
            reload,
            observed,
            names: None,
            signer: None,
            early: None,
            last_failure: None,
            backoff,
            not_before: Instant::now(),
        }
    }

    /// Why a new leaf should be asked for now; none while it is good or a pause after a failure lasts.
    pub(super) fn due(&self, instance: &str, now: OffsetDateTime) -> Option<Reason> {
        if Instant::now() < self.not_before { None } else { self.fault(instance, now) }
    }

    fn fault(&self, instance: &str, now: OffsetDateTime) -> Option<Reason> {
        let expected = expected(self.profile, instance, self.names.clone());
        match verdict(&self.observed, &Expected { signer: self.signer.clone(), ..expected }, now) {
            Verdict::Good { .. } => None,
            Verdict::Due(reason) | Verdict::Unusable(reason) => Some(reason),
        }
    }

    /// Remembers a failure; true when it is another than the last.
    pub(super) fn failed(&mut self, why: String) -> bool {
        self.not_before = Instant::now() + self.backoff.next_delay();
        let new = self.last_failure.as_ref() != Some(&why);
        self.last_failure = Some(why);
        new
    }

    /// Forgets a failure when nothing is due any more, as after the clock was set right; true if there was one.
    pub(super) fn recovered(&mut self, instance: &str, now: OffsetDateTime) -> bool {
        if self.last_failure.is_none() || self.fault(instance, now).is_some() {
            return false;
        }
        (self.last_failure, self.early) = (None, None);
        self.backoff.reset();
        true
    }

    /// Remembers the new leaf.
    pub(super) fn replaced(&mut self, facts: LeafFacts, instance: &str, now: OffsetDateTime) {
        self.observed = Observed::Leaf(facts);
        if let Some(reason) = self.fault(instance, now) {
            // The next one would be no better: the authority's clock is far behind ours, or its replicas do not agree yet.
            let clock = if reason == Reason::HalfLifePast { "; is this machine's clock right?" } else { "" };
            self.failed(format!("a new one is due at once: {reason}{clock}"));
        } else {
            self.last_failure = None;
            self.backoff = backoff(&self.observed);
        }
    }

    /// What /statusz tells about it; none while there is no leaf.
    pub(super) fn status(&self) -> Option<CertificateStatus> {
        let Observed::Leaf(facts) = &self.observed else { return None };
        Some(CertificateStatus {
            profile: self.profile.name().to_owned(),
            not_before: facts.not_before,
            not_after: facts.not_after,
            renew_at: renew_at(facts),
            reload: self.reload,
            last_failure: self.last_failure.clone(),
        })
    }
}

/// What a leaf of `profile` must hold for `instance`.
pub(super) fn expected(profile: Profile, instance: &str, names: Option<Vec<LeafName>>) -> Expected {
    let row = profile.row();
    Expected {
        common_name: match row.common_name {
            CommonName::Fixed(name) => name.to_owned(),
            CommonName::Instance => instance.to_ascii_lowercase(),
            CommonName::Node => format!("{}{}", identities::NODE_USER_PREFIX, instance.to_ascii_lowercase()),
        },
        organisation: row.organisation.map(str::to_owned),
        usages: row.usages.to_vec(),
        names,
        signer: None,
    }
}

/// A leaf of 20 s cannot wait 30 s for the next try.
fn backoff(observed: &Observed) -> Backoff {
    let longest = match observed {
        Observed::Leaf(facts) => {
            let lifetime =
                Duration::try_from(facts.not_after - facts.not_before - BACKDATED).unwrap_or_default();
            (lifetime / 20).clamp(Duration::from_millis(200), LONGEST_PAUSE)
        }
        Observed::Missing | Observed::Unreadable(_) => LONGEST_PAUSE,
    };
    Backoff::new(Duration::from_millis(500).min(longest), longest)
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;
    use crate::LeafContents;

    const NOW: OffsetDateTime = datetime!(2026-11-22 12:00 UTC);
    const HOUR: Duration = Duration::from_secs(3600);

    /// A leaf of 72 hours, issued at that time.
    fn issued(at: OffsetDateTime) -> LeafFacts {
        let Expected { common_name, organisation, usages, .. } =
            expected(Profile::EtcdServer, "etcd-0", None);
        LeafFacts {
            contents: LeafContents { common_name, organisation, usages, names: Vec::new() },
            issuer: String::new(),
            not_before: at - BACKDATED,
            not_after: at + 72 * HOUR,
            serial: Vec::new(),
            key_matches: true,
            issued_by: Some(String::new()),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn by_a_clock_that_is_far_ahead_of_the_authoritys_leaves_are_not_renewed_all_the_time() {
        let observed = Observed::Leaf(issued(NOW - 40 * HOUR));
        let mut leaf = KeptLeaf::new(Profile::EtcdServer, ReloadBehaviour::Reloads, observed);
        let mut renewals = 0;
        for _second in 0..3600 {
            if leaf.due("etcd-0", NOW).is_some() {
                leaf.replaced(issued(NOW - 40 * HOUR), "etcd-0", NOW);
                renewals += 1;
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert!((60..=130).contains(&renewals), "{renewals}");
        assert!(leaf.status().unwrap().last_failure.unwrap().contains("clock"));
        // It was set right.
        tokio::time::advance(2 * LONGEST_PAUSE).await;
        assert!(leaf.due("etcd-0", NOW).is_some());
        leaf.replaced(issued(NOW), "etcd-0", NOW);
        assert_eq!((leaf.due("etcd-0", NOW), leaf.status().unwrap().last_failure), (None, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_told_no_longer_than_a_new_leaf_is_due() {
        let mut leaf =
            KeptLeaf::new(Profile::EtcdServer, ReloadBehaviour::Reloads, Observed::Leaf(issued(NOW)));
        let ahead = NOW + 40 * HOUR;
        assert_eq!(leaf.due("etcd-0", ahead), Some(Reason::HalfLifePast));
        leaf.failed("no answer".to_owned());
        assert!(!leaf.recovered("etcd-0", ahead), "it is due, though a pause lasts");
        assert!(leaf.status().unwrap().last_failure.is_some());
        assert!(leaf.recovered("etcd-0", NOW) && !leaf.recovered("etcd-0", NOW));
        assert_eq!(leaf.status().unwrap().last_failure, None);
    }
}
