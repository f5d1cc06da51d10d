//! Derives readiness from kube-apiserver's /readyz and /livez. No I/O.
//!
//! An API server stays ready through an etcd election (`docs/design/api-servers.md#readiness`), and
//! tells slow from down. Otherwise all API servers would leave the Service together, and it would
//! refuse requests that could have succeeded a moment later.

use std::time::Duration;

use net::health::ProbeOutcome;
use supervisor_runtime::probes::health::HealthResponse;

use crate::apiserver::liveness::is_etcd_check;

/// Time a ready API server stays ready without etcd. An election takes one to two seconds, or 4.5 s
/// if the leader froze with its connections open. If only this API server has lost etcd, its
/// clients fail for this long.
const ELECTION_GRACE_PERIOD: Duration = Duration::from_secs(6);
/// Time for which a late read shows that etcd is slow and not down. The next read may take 5 s, and
/// it starts and is noticed one poll later each.
const LATE_READ_VALIDITY: Duration = Duration::from_secs(8);
const NOT_PROBED: &str = "not probed yet";

/// The results of one health poll. `None` means that the request is pending or has timed out.
#[derive(Debug, Clone)]
pub(crate) struct Poll {
    pub(crate) readyz: Option<HealthResponse>,
    pub(crate) alive: Option<ProbeOutcome>,
    /// Whether a read of etcd, direct or through the child, has succeeded late since the previous poll.
    pub(crate) late_etcd_read: bool,
}

/// What the polls so far say about a child. The texts are status messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    Ready,
    /// The child was ready, and is now overloaded or frozen. The two look the same.
    Slow(String),
    NotReady(String),
}

impl Verdict {
    /// A slow API server leaves its Service only if its clients have a better one to go to.
    pub(crate) fn readiness(self, another_is_responsive: bool) -> ProbeOutcome {
        match self {
            Self::NotReady(why) => ProbeOutcome::Failed(why),
            Self::Slow(why) if another_is_responsive => ProbeOutcome::Failed(why),
            Self::Ready | Self::Slow(_) => ProbeOutcome::Passed,
        }
    }
}

/// The readiness of one child. Times are measured from any fixed point.
#[derive(Debug)]
pub(crate) struct Readiness {
    /// Why the child is not ready, until /readyz passes.
    failure: Option<String>,
    /// Since when /readyz has been pending or has failed only because of etcd.
    missing: Option<Duration>,
    /// The etcd checks that have failed since then.
    etcd_failure: Option<String>,
    last_late_read: Option<Duration>,
}

impl Default for Readiness {
    fn default() -> Self {
        Self { failure: Some(NOT_PROBED.to_owned()), missing: None, etcd_failure: None, last_late_read: None }
    }
}

impl Readiness {
    /// Returns whether the child has been ready, and no check other than etcd's has failed since.
    pub(crate) fn was_ready(&self) -> bool {
        self.failure.is_none()
    }

    /// Returns whether etcd may be the reason why a child that was ready does not pass /readyz.
    pub(crate) fn suspects_etcd(&self) -> bool {
        self.was_ready() && self.missing.is_some()
    }

    pub(crate) fn update(&mut self, poll: Poll, now: Duration) -> Verdict {
        match poll.readyz {
            Some(HealthResponse::Healthy) => {
                *self = Self { failure: None, ..Self::default() };
                return Verdict::Ready;
            }
            Some(response) if self.failure.is_none() && only_etcd_fails(&response) => {
                self.etcd_failure = Some(response.to_string());
            }
            Some(response) => self.failure = Some(response.to_string()),
            // An etcd check takes 2 s to fail, which is longer than one poll.
            None => {}
        }
        if let Some(why) = &self.failure {
            return Verdict::NotReady(why.clone());
        }
        if poll.late_etcd_read {
            self.last_late_read = Some(now);
        }
        let in_grace_period = now.saturating_sub(*self.missing.get_or_insert(now)) < ELECTION_GRACE_PERIOD;
        let etcd_is_slow = self.last_late_read.is_some_and(|at| now.saturating_sub(at) < LATE_READ_VALIDITY);
        match (poll.alive, self.etcd_failure.clone()) {
            (Some(ProbeOutcome::Failed(why)), _) => Verdict::NotReady(why),
            (_, Some(why)) if !in_grace_period && !etcd_is_slow => Verdict::NotReady(why),
            (None, _) => Verdict::Slow("/livez is slow to respond".to_owned()),
            (Some(ProbeOutcome::Passed), _) if in_grace_period => Verdict::Ready,
            (Some(ProbeOutcome::Passed), why) => {
                Verdict::Slow(why.unwrap_or_else(|| "/readyz is slow to respond".to_owned()))
            }
        }
    }
}

fn only_etcd_fails(response: &HealthResponse) -> bool {
    matches!(response, HealthResponse::Failing(checks) if checks.iter().all(|check| is_etcd_check(check)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PENDING: Poll = Poll { readyz: None, alive: Some(ProbeOutcome::Passed), late_etcd_read: false };
    const SILENT: Poll = Poll { readyz: None, alive: None, late_etcd_read: false };

    fn responds(response: HealthResponse) -> Poll {
        Poll { readyz: Some(response), ..PENDING }
    }

    fn healthy() -> Poll {
        responds(HealthResponse::Healthy)
    }

    fn failing(checks: &[&str]) -> Poll {
        responds(HealthResponse::Failing(checks.iter().map(ToString::to_string).collect()))
    }

    /// Returns one letter per poll, with one second between polls: Ready, Slow or Not ready.
    fn verdicts(polls: impl IntoIterator<Item = Poll>) -> String {
        let mut readiness = Readiness::default();
        let letter = |(second, poll)| match readiness.update(poll, Duration::from_secs(second)) {
            Verdict::Ready => 'R',
            Verdict::Slow(_) => 'S',
            Verdict::NotReady(_) => 'N',
        };
        (0..).zip(polls).map(letter).collect()
    }

    #[test]
    fn an_api_server_stays_ready_through_an_etcd_election() {
        let election = [healthy(), PENDING, failing(&["etcd", "etcd-readiness"]), PENDING];
        assert_eq!(verdicts([election.clone(), election].concat()), "RRRRRRRR");
    }

    #[test]
    fn a_longer_etcd_outage_fails_readiness_until_it_ends() {
        let polls = [vec![healthy()], vec![failing(&["etcd"]); 8], vec![PENDING, SILENT, healthy()]];
        assert_eq!(verdicts(polls.concat()), "RRRRRRRNNNNR");
    }

    #[test]
    fn an_etcd_that_answers_late_is_slow_until_it_stops_answering() {
        let late = Poll { late_etcd_read: true, ..failing(&["etcd"]) };
        let polls = [vec![healthy()], vec![late; 8], vec![failing(&["etcd"]); 8]];
        assert_eq!(verdicts(polls.concat()), "RRRRRRRSSSSSSSSSN");
    }

    #[test]
    fn a_silent_api_server_leaves_at_once_but_only_for_a_responsive_one() {
        assert_eq!(verdicts([healthy(), SILENT, healthy()]), "RSR");
        let slow = || Verdict::Slow("slow".to_owned());
        assert_eq!([slow().readiness(true).passed(), slow().readiness(false).passed()], [false, true]);
    }

    #[test]
    fn other_failures_count_immediately() {
        let dead = || Some(ProbeOutcome::Failed("connection refused".to_owned()));
        for bad in [
            failing(&["etcd", "shutdown"]),
            responds(HealthResponse::Other(401)),
            responds(HealthResponse::Unreachable("connection refused".to_owned())),
            Poll { alive: dead(), ..PENDING },
            Poll { alive: dead(), ..failing(&["etcd"]) },
        ] {
            assert_eq!(verdicts([healthy(), bad.clone()]), "RN", "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn delays_never_change_whether_a_child_may_be_ready(
            delays in prop::collection::vec(prop::sample::select(vec![PENDING, SILENT]), 1..60),
        ) {
            prop_assert!(!verdicts([vec![healthy()], delays.clone()].concat()).contains('N'));
            for unready in [vec![], vec![failing(&["etcd"])], vec![healthy(), failing(&["shutdown"])]] {
                let verdicts = verdicts([unready, delays.clone()].concat());
                prop_assert!(verdicts.ends_with(&"N".repeat(delays.len())), "{verdicts}");
            }
        }
    }
}
