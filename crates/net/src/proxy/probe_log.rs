//! Decides which probe results of a backend are logged. No I/O.

use std::time::Duration;

use crate::proxy::routing::BackendState;

/// The shortest time between two errors of a backend that keeps failing. Errors can alternate with
/// every probe.
const ERROR_INTERVAL: Duration = Duration::from_secs(30);

/// Remembers what was last logged about one backend.
#[derive(Debug, Default)]
pub(crate) struct ProbeLog {
    last: Option<Logged>,
}

#[derive(Debug)]
struct Logged {
    state: BackendState,
    at: Duration,
}

impl ProbeLog {
    /// Returns whether to log `state`, which is the result of a probe at `now`.
    pub(crate) fn observe(&mut self, state: &BackendState, now: Duration) -> bool {
        let is_new = self.is_new(state, now);
        if is_new {
            self.last = Some(Logged { state: state.clone(), at: now });
        }
        is_new
    }

    fn is_new(&self, state: &BackendState, now: Duration) -> bool {
        let Some(Logged { state: logged, at }) = &self.last else { return true };
        if logged.serves() != state.serves() {
            return true;
        }

        // A changed error is logged too. The first one may only be the refused connection of a
        // backend that is starting, and the error that keeps it from serving comes later.
        !state.serves() && state != logged && now.saturating_sub(*at) >= ERROR_INTERVAL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Probes once per second for two minutes, and returns the seconds at which a result is logged.
    fn logged(state_at: impl Fn(u64) -> BackendState) -> Vec<u64> {
        let mut log = ProbeLog::default();
        let mut seconds = Vec::new();
        for second in 0..120 {
            if log.observe(&state_at(second), Duration::from_secs(second)) {
                seconds.push(second);
            }
        }
        seconds
    }

    fn fails(error: impl Into<String>) -> BackendState {
        BackendState::Unresponsive(error.into())
    }

    #[test]
    fn a_backend_that_never_serves_is_logged_with_its_lasting_error() {
        assert_eq!(logged(|_| fails("connection refused")), [0]);
        assert_eq!(
            logged(|second| fails(if second < 3 { "connection refused" } else { "unknown CA" })),
            [0, 30]
        );
    }

    #[test]
    fn an_error_that_always_changes_does_not_fill_the_log() {
        assert_eq!(logged(|second| fails(format!("request {second} failed"))), [0, 30, 60, 90]);
    }

    #[test]
    fn an_outage_is_logged_at_once_but_a_new_leader_is_not() {
        let state_at = |second| match second {
            5..8 => fails("connection refused"),
            60.. => BackendState::Leader,
            _ => BackendState::Serving,
        };
        assert_eq!(logged(state_at), [0, 5, 8]);
    }
}
