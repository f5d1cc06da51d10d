//! Chooses the member for a call, and decides when watches move. No I/O.

use std::net::SocketAddr;
use std::time::Duration;

use base_names::timings::health::FAILOVER;
use net::proxy::{LEADER_WAIT, Preference, Routing};

/// How long a new leader leads before watches leave a member that still serves. Resuming hundreds of
/// watches costs CPU time, which the first writes and a second election need more.
pub const WATCHES_FOLLOW_AFTER: Duration = FAILOVER;

/// Returns the members to try for a call that has `waited`, in order. Without any, the call waits.
///
/// The `last_used` member comes before its equals. Its connections are open, which is all that still works
/// after a certificate has expired.
pub fn candidates(routing: &Routing, last_used: Option<SocketAddr>, waited: Duration) -> Vec<SocketAddr> {
    let first = match routing.preference {
        // A follower forwards writes. If the leader has just died, they hang for 7 s and then fail.
        Preference::Leader(leader) if waited < LEADER_WAIT => return vec![leader],
        Preference::NextLeader if waited < LEADER_WAIT => return Vec::new(),
        Preference::Leader(leader) => Some(leader),
        Preference::NextLeader | Preference::Any => last_used,
    };

    // If no member serves, the probes may be wrong, or all members may be slow.
    let mut members = if routing.serving { routing.usable.clone() } else { routing.known.clone() };
    members.sort_by_key(|member| Some(*member) != first);
    members
}

/// Like [`candidates`], for a watch. It needs no leader, so it resumes on a follower while writes wait for an
/// election. Afterward, hundreds of watches would compete with those writes.
pub fn watch_candidates(
    routing: &Routing,
    last_used: Option<SocketAddr>,
    waited: Duration,
) -> Vec<SocketAddr> {
    if routing.preference == Preference::NextLeader && routing.serving {
        return routing.usable.clone();
    }
    candidates(routing, last_used, waited)
}

/// Returns whether the watches on `member` must resume on another one. The preference has been the same for
/// `steady_for`.
pub fn watches_leave(routing: &Routing, member: SocketAddr, steady_for: Duration) -> bool {
    let is_left_behind = routing.serving && !routing.usable.contains(&member);
    match routing.preference {
        // No better member is known yet.
        Preference::NextLeader => false,
        Preference::Leader(leader) if leader != member => {
            is_left_behind || steady_for >= WATCHES_FOLLOW_AFTER
        }
        Preference::Leader(_) | Preference::Any => is_left_behind,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn member(port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], port))
    }

    /// Routings of three members, as a monitor publishes them.
    fn routings() -> impl Strategy<Value = Routing> {
        (prop::sample::subsequence(vec![0, 1, 2], 0..=3), 0..3).prop_map(|(serving, preference)| {
            let known = [0, 1, 2].map(member).to_vec();
            let serving: Vec<_> = serving.into_iter().map(member).collect();
            let preference = match (preference, serving.last()) {
                (0, Some(leader)) => Preference::Leader(*leader),
                (1, _) => Preference::NextLeader,
                _ => Preference::Any,
            };
            let usable = if serving.is_empty() { vec![member(1)] } else { serving.clone() };
            Routing { known, usable, preference, serving: !serving.is_empty(), ..Routing::default() }
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(0), ..ProptestConfig::default() })]

        #[test]
        fn a_call_prefers_the_leader_and_waits_only_briefly(
            routing in routings(), last_used in 0..4_u16, waited in 0..7000_u64,
        ) {
            let waited = Duration::from_millis(waited);
            let chosen = candidates(&routing, Some(member(last_used)), waited);

            if let Preference::Leader(leader) = routing.preference {
                prop_assert_eq!(chosen[0], leader);
            }
            prop_assert_eq!(chosen.is_empty(), routing.preference == Preference::NextLeader && waited < LEADER_WAIT);
            prop_assert!(!routing.serving || chosen.iter().all(|it| routing.usable.contains(it)));
        }

        #[test]
        fn a_watch_never_resumes_on_the_member_that_it_has_left(
            routing in routings(), port in 0..3_u16, steady_for in 0..7_u64,
        ) {
            if watches_leave(&routing, member(port), Duration::from_secs(steady_for)) {
                let chosen = watch_candidates(&routing, Some(member(port)), Duration::ZERO);
                prop_assert!(!chosen.is_empty() && !chosen.contains(&member(port)));
            }
        }
    }

    #[test]
    fn if_all_probes_fail_calls_stay_with_their_member() {
        let known = [0, 1, 2].map(member).to_vec();
        let routing = Routing { known, usable: vec![member(0)], ..Routing::default() };

        assert_eq!(candidates(&routing, Some(member(2)), Duration::ZERO), [2, 0, 1].map(member));
        assert!(!watches_leave(&routing, member(2), Duration::MAX));
    }
}
