//! Whether clients should be sent to this API server, from what its /readyz says. Pure.
//! Refuses to leave its Service over an election of etcd: all of them would leave at once, and clients that would have had their
//! answer a moment later are refused by the Service itself.

use std::time::Duration;

use supervisor_probes::health::HealthAnswer;

use crate::liveness::is_of_etcd;

/// So long an API server that was ready may be without etcd. The next leader is there after one to two seconds, and 4.5 s after one
/// that froze, whose connections look alive until then. An API server that alone has lost etcd fails its clients for as long.
const ELECTION_LIMIT: Duration = Duration::from_secs(6);
const NOT_ASKED: &str = "not asked yet";

/// What was last said of one child.
#[derive(Debug)]
pub(crate) struct Readiness {
    last: Result<(), String>,
    /// Since when it misses etcd and is still taken for ready.
    missing: Option<Duration>,
}

impl Default for Readiness {
    fn default() -> Self {
        Self { last: Err(NOT_ASKED.to_owned()), missing: None }
    }
}

impl Readiness {
    /// What follows from an answer at `now` (time since any fixed moment); none where /readyz has not answered yet: a check of etcd takes
    /// 2 s to fail, longer than a look. `alive` is whether the API server answers otherwise.
    pub(crate) fn after(
        &mut self,
        answer: Option<HealthAnswer>,
        alive: bool,
        now: Duration,
    ) -> Result<(), String> {
        let misses_etcd = answer.as_ref().is_none_or(misses_nothing_but_etcd);
        let said = match answer {
            Some(answer) => answer.healthy(),
            None if self.last.is_ok() => Err("/readyz takes long to answer".to_owned()),
            None => self.last.clone(),
        };
        let bears_with_it = said.is_err() && self.last.is_ok() && alive && misses_etcd;
        self.missing = bears_with_it.then(|| self.missing.unwrap_or(now));
        if self.missing.is_none_or(|since| now.saturating_sub(since) >= ELECTION_LIMIT) {
            self.last = said;
        }
        self.last.clone()
    }
}

fn misses_nothing_but_etcd(answer: &HealthAnswer) -> bool {
    matches!(answer, HealthAnswer::Failing(checks) if checks.iter().all(|check| is_of_etcd(check)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failing(checks: &[&str]) -> HealthAnswer {
        HealthAnswer::Failing(checks.iter().map(ToString::to_string).collect())
    }

    /// Whether it is ready after each of these answers, a second after the one before.
    fn ready(answers: impl IntoIterator<Item = (Option<HealthAnswer>, bool)>) -> Vec<bool> {
        let mut readiness = Readiness::default();
        let answers = (0..).zip(answers);
        let after =
            |(second, (answer, alive))| readiness.after(answer, alive, Duration::from_secs(second)).is_ok();
        answers.map(after).collect()
    }

    #[test]
    fn an_election_of_etcd_takes_no_api_server_out_of_its_service() {
        let healthy = || (Some(HealthAnswer::Healthy), true);
        let election = [(None, true), (Some(failing(&["etcd", "etcd-readiness"])), true), (None, true)];
        let answers = [healthy()].into_iter().chain(election.clone()).chain([healthy()]).chain(election);
        assert_eq!(ready(answers), [true; 8]);
    }

    #[test]
    fn one_that_stays_without_etcd_leaves_and_comes_back_with_it() {
        let without = std::iter::repeat_n((Some(failing(&["etcd"])), true), 8);
        let healthy = || [(Some(HealthAnswer::Healthy), true)];
        let ready = ready(healthy().into_iter().chain(without).chain([(None, true)]).chain(healthy()));
        assert_eq!(ready, [[true; 7].as_slice(), &[false; 3], &[true]].concat());
    }

    #[test]
    fn whatever_else_fails_counts_at_once() {
        let healthy = (Some(HealthAnswer::Healthy), true);
        for bad in [
            (Some(failing(&["etcd", "shutdown"])), true),
            (Some(HealthAnswer::Other(429)), true),
            (Some(HealthAnswer::None("connection refused".to_owned())), true),
            (None, false),
            (Some(failing(&["etcd"])), false),
        ] {
            assert_eq!(ready([healthy.clone(), bad.clone()]), [true, false], "{bad:?}");
        }
    }

    #[test]
    fn one_that_was_never_ready_waits_for_etcd_outside() {
        assert_eq!(ready([(None, true), (Some(failing(&["etcd"])), true), (None, true)]), [false; 3]);
    }
}
