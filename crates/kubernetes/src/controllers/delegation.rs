//! Decides when the status of an API server's supervisor replaces a controller's own probe of that API
//! server (`docs/design/supervisors.md#polling`). No I/O.

use std::time::Duration;

use base_names::Component;
use net::health::{State, StatusDocument};

/// Only the controller's own probe tests its certificate and its path to the API server's port, so it
/// is repeated at this interval.
const OWN_PROBE_INTERVAL: Duration = Duration::from_secs(20);
/// How long the controller sends its own probes after a doubt. A supervisor that a firewall hides
/// therefore delays only one probe in this time.
const DOUBT_LASTS: Duration = Duration::from_secs(20);

/// The recent results for one API server. Times count from its first probe, which counts as a doubt.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Delegation {
    /// When the controller's own probe last passed.
    passed_at: Duration,
    doubted_at: Duration,
}

impl Delegation {
    /// Returns whether the supervisor may be asked instead of the API server.
    pub(crate) fn is_allowed(self, now: Duration) -> bool {
        now < self.passed_at + OWN_PROBE_INTERVAL && now >= self.doubted_at + DOUBT_LASTS
    }

    /// Returns the state after the controller's own probe has passed.
    pub(crate) fn after_pass(self, now: Duration) -> Self {
        Self { passed_at: now, ..self }
    }

    /// Returns the state after a connection has failed, or a probe or the supervisor has not confirmed the
    /// API server's health.
    pub(crate) fn after_doubt(self, now: Duration) -> Self {
        Self { doubted_at: now, ..self }
    }
}

/// Returns whether the supervisor's last request to /readyz has passed. Readiness alone does not show
/// that, because an API server stays ready while it is slow or etcd elects a leader
/// (`docs/design/api-servers.md#readiness`).
pub(crate) fn confirms_health(supervisor: &StatusDocument) -> bool {
    // A Pod's former address may belong to another component by now.
    supervisor.component == Component::KubeApiserver
        && supervisor.state == State::Running
        && supervisor.is_responsive()
        && !supervisor.signals.suspects_etcd
}

#[cfg(test)]
mod tests {
    use net::health::{ProbeOutcome, StatusRegistry};
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_a_status_without_any_doubt_confirms_health() {
        let registry = StatusRegistry::new("kube-apiserver-0", Component::KubeApiserver, "1");
        registry.enter(State::Running, "ready");
        registry.readiness(ProbeOutcome::Passed);
        assert!(confirms_health(&registry.document()));
        let doubts: [fn(&mut StatusDocument); 5] = [
            |it| it.ready = false,
            |it| it.state = State::Draining,
            |it| it.signals.slow = true,
            |it| it.signals.suspects_etcd = true,
            |it| it.component = Component::Etcd,
        ];
        for doubt in doubts {
            let mut document = registry.document();
            doubt(&mut document);
            assert!(!confirms_health(&document), "{document:?}");
        }
    }

    proptest! {
        #[test]
        fn own_probes_follow_each_doubt_and_never_stop(
            doubts in prop::collection::vec(prop::bool::weighted(0.02), 0..300),
        ) {
            let (mut delegation, mut last_doubt) = (Delegation::default(), 0);
            for (second, doubt) in (0_u64..).zip(doubts) {
                let (now, healthy_for) = (Duration::from_secs(second), second - last_doubt);
                let probes = !delegation.is_allowed(now);
                prop_assert_eq!(probes, healthy_for < 20 || healthy_for % 20 == 19);
                if doubt {
                    (delegation, last_doubt) = (delegation.after_doubt(now), second);
                } else if probes {
                    delegation = delegation.after_pass(now);
                }
            }
        }
    }
}
