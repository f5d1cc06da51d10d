//! Decides when a server that is asked to stop may drain. No I/O.

use std::time::Duration;

/// The time from announcing the drain to SIGTERM. API server supervisors notice within a second, and
/// close the busiest connections 3.5 s later.
const DRAIN_TIME: Duration = Duration::from_secs(6);
/// The share of this server's agents, in percent, that another server must have. Requiring all of
/// them would let one slow node delay every rollout, and any agent can reach the other nodes.
const TAKEOVER_PERCENT: u64 = 90;

/// How the longest shutdown delay is divided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Schedule {
    /// The longest wait for another server.
    pub(crate) takeover: Duration,
    /// The duration of the drain.
    pub(crate) drain: Duration,
}

impl Schedule {
    /// Divides `max_shutdown_delay`, and serves the drain first. A tenth stays unused, because the
    /// lifecycle postpones a restart that uses the whole delay.
    pub(crate) fn within(max_shutdown_delay: Duration) -> Self {
        let usable = max_shutdown_delay / 10 * 9;
        let drain = DRAIN_TIME.min(usable);
        Self { takeover: usable.saturating_sub(drain), drain }
    }
}

/// Why no other server can take over yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoSuccessor {
    #[error("no other konnectivity server is running")]
    NoServer,
    #[error("this server has {own} agents, and no other has more than {best}")]
    TooFewAgents { own: u32, best: u32 },
}

/// Checks that one of the `others` can take over from a server with `own` agents. `others` holds the
/// agent count of each server that is not stopping.
pub(crate) fn can_take_over(own: u32, others: &[u32]) -> Result<(), NoSuccessor> {
    if own == 0 {
        return Ok(());
    }

    match others.iter().max() {
        None => Err(NoSuccessor::NoServer),
        Some(&best) if u64::from(best) * 100 >= u64::from(own) * TAKEOVER_PERCENT => Ok(()),
        Some(&best) => Err(NoSuccessor::TooFewAgents { own, best }),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn one_server_must_have_nearly_all_agents() {
        assert!(can_take_over(10, &[0, 9]).is_ok());
        assert!(can_take_over(10, &[8, 8]).is_err());
        assert!(can_take_over(0, &[]).is_ok());
    }

    proptest! {
        #[test]
        fn the_last_server_with_agents_waits(own in 1_u32.., idle in 0_usize..4) {
            prop_assert!(can_take_over(own, &vec![0; idle]).is_err());
        }

        #[test]
        fn an_equal_server_always_suffices(own: u32, mut others: Vec<u32>) {
            others.push(own);
            prop_assert!(can_take_over(own, &others).is_ok());
        }

        #[test]
        fn the_schedule_ends_before_the_deadline(millis in 1_u64..600_000) {
            let deadline = Duration::from_millis(millis);
            let Schedule { takeover, drain } = Schedule::within(deadline);
            prop_assert!(takeover + drain < deadline && !drain.is_zero());
        }
    }
}
