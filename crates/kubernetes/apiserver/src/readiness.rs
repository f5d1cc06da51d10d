//! Derives readiness from kube-apiserver's /readyz. No I/O.
//!
//! An API server stays ready through an etcd election (ADR 25). Otherwise all of them would leave
//! the Service together, and it would refuse requests that could have succeeded a moment later.

use std::time::Duration;

use supervisor_probes::health::HealthResponse;

use crate::liveness::is_etcd_check;

/// Time a ready API server stays ready without etcd. An election takes one to two seconds, or 4.5 s
/// if the leader froze with its connections open. If only this API server has lost etcd, its
/// clients fail for this long.
const ELECTION_GRACE_PERIOD: Duration = Duration::from_secs(6);
const NOT_PROBED: &str = "not probed yet";

/// The readiness of one child.
#[derive(Debug)]
pub(crate) struct Readiness {
    last: Result<(), String>,
    /// The start of the current grace period.
    missing: Option<Duration>,
}

impl Default for Readiness {
    fn default() -> Self {
        Self { last: Err(NOT_PROBED.to_owned()), missing: None }
    }
}

impl Readiness {
    /// Updates the readiness with a /readyz response at `now`, measured from any fixed point.
    ///
    /// `None` means that the request is still pending: an etcd check takes 2 s to fail, which is
    /// longer than one poll. `alive` is the result of /livez.
    pub(crate) fn update(
        &mut self,
        response: Option<HealthResponse>,
        alive: bool,
        now: Duration,
    ) -> Result<(), String> {
        let misses_etcd = response.as_ref().is_none_or(only_etcd_fails);
        let result = match response {
            Some(response) => response.healthy(),
            None if self.last.is_ok() => Err("/readyz is slow to respond".to_owned()),
            None => self.last.clone(),
        };
        let in_grace_period = result.is_err() && self.last.is_ok() && alive && misses_etcd;
        self.missing = in_grace_period.then(|| self.missing.unwrap_or(now));
        if self.missing.is_none_or(|since| now.saturating_sub(since) >= ELECTION_GRACE_PERIOD) {
            self.last = result;
        }
        self.last.clone()
    }
}

fn only_etcd_fails(response: &HealthResponse) -> bool {
    matches!(response, HealthResponse::Failing(checks) if checks.iter().all(|check| is_etcd_check(check)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failing(checks: &[&str]) -> HealthResponse {
        HealthResponse::Failing(checks.iter().map(ToString::to_string).collect())
    }

    /// Returns the readiness after each response, with one second between responses.
    fn ready(responses: impl IntoIterator<Item = (Option<HealthResponse>, bool)>) -> Vec<bool> {
        let mut readiness = Readiness::default();
        let responses = (0..).zip(responses);
        let update = |(second, (response, alive))| {
            readiness.update(response, alive, Duration::from_secs(second)).is_ok()
        };
        responses.map(update).collect()
    }

    #[test]
    fn an_api_server_stays_ready_through_an_etcd_election() {
        let healthy = || (Some(HealthResponse::Healthy), true);
        let election = [(None, true), (Some(failing(&["etcd", "etcd-readiness"])), true), (None, true)];
        let responses = [healthy()].into_iter().chain(election.clone()).chain([healthy()]).chain(election);
        assert_eq!(ready(responses), [true; 8]);
    }

    #[test]
    fn a_longer_etcd_outage_fails_readiness_until_it_ends() {
        let without = std::iter::repeat_n((Some(failing(&["etcd"])), true), 8);
        let healthy = || [(Some(HealthResponse::Healthy), true)];
        let ready = ready(healthy().into_iter().chain(without).chain([(None, true)]).chain(healthy()));
        assert_eq!(ready, [[true; 7].as_slice(), &[false; 3], &[true]].concat());
    }

    #[test]
    fn other_failures_count_immediately() {
        let healthy = (Some(HealthResponse::Healthy), true);
        for bad in [
            (Some(failing(&["etcd", "shutdown"])), true),
            (Some(HealthResponse::Other(429)), true),
            (Some(HealthResponse::Unreachable("connection refused".to_owned())), true),
            (None, false),
            (Some(failing(&["etcd"])), false),
        ] {
            assert_eq!(ready([healthy.clone(), bad.clone()]), [true, false], "{bad:?}");
        }
    }

    #[test]
    fn there_is_no_grace_period_before_the_first_success() {
        assert_eq!(ready([(None, true), (Some(failing(&["etcd"])), true), (None, true)]), [false; 3]);
    }
}
