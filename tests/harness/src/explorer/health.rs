//! Compares the verdict of `pilothouse status` with a client's experience over time. No I/O.

use std::time::Duration;

use crate::Health;

/// How long the verdict may be behind. A hung API server fails its readiness probe within 15 s, and one
/// comparison can take another 10 s while requests time out.
const MAX_DISAGREEMENT: Duration = Duration::from_secs(30);
/// An outage that the verdict has to show.
pub(super) const LONG_OUTAGE: Duration = Duration::from_secs(45);
/// Within this time, a member with a slow disk has to be reported and must no longer lead. The
/// supervisor waits for up to a minute, and the status can lag.
pub(super) const LONG_SLOWNESS: Duration = Duration::from_secs(100);

/// Finds a verdict that stays wrong.
#[derive(Debug, Default)]
pub(super) struct HealthMonitor {
    /// When the current disagreement was first seen, and whether the client was served.
    disagreement: Option<(Duration, bool)>,
    /// The first disagreement that lasted too long.
    pub(super) violation: Option<String>,
    /// The number of observations in which both sides saw an outage.
    pub(super) agreed_outages: u32,
}

impl HealthMonitor {
    pub(super) fn observe(&mut self, now: Duration, health: Health, client: &Result<(), String>) {
        if health == Health::Missing {
            return;
        }
        let is_served = client.is_ok();
        let is_called_available = ![Health::Unavailable, Health::Paused].contains(&health);
        if is_called_available == is_served {
            self.agreed_outages += u32::from(!is_called_available);
            self.disagreement = None;
            return;
        }
        let earlier = self.disagreement.filter(|(_, was_served)| *was_served == is_served);
        let (since, _) = *self.disagreement.insert(earlier.unwrap_or((now, is_served)));
        let lasted = now.saturating_sub(since);
        if lasted > MAX_DISAGREEMENT {
            self.violation.get_or_insert(format!(
                "the verdict was {health:?} for {lasted:.0?}, but a write gave {client:?}"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes once every 20 s.
    fn violation(observations: &[(Health, bool)]) -> bool {
        let mut monitor = HealthMonitor::default();
        for (index, (health, is_served)) in (0..).zip(observations) {
            let client = if *is_served { Ok(()) } else { Err("timeout".to_owned()) };
            monitor.observe(Duration::from_secs(20 * index), *health, &client);
        }
        monitor.violation.is_some()
    }

    #[test]
    fn only_a_lasting_disagreement_is_a_violation() {
        for wrong in [(Health::Ready, false), (Health::Degraded, false), (Health::Unavailable, true)] {
            assert!(violation(&[wrong, wrong, wrong, (Health::Ready, true)]));
            assert!(violation(&[wrong, (Health::Missing, false), wrong]));
            assert!(!violation(&[wrong, wrong, (Health::Ready, true), wrong, wrong]));
        }
        assert!(!violation(&[(Health::Ready, false), (Health::Ready, false), (Health::Unavailable, true)]));
        assert!(!violation(&[(Health::Unavailable, false); 5]));
        assert!(!violation(&[(Health::Paused, false); 5]));
        assert!(!violation(&[(Health::Missing, false); 5]));
    }
}
