//! Example and property tests of the decision. The table of faults in `kubernetes-supervisors`
//! tests its timing.

use proptest::prelude::*;

use super::*;
use crate::proxy::routing::BackendState::{Leader, Serving, Slow};

const UNRESPONSIVE: BackendState = BackendState::Unresponsive(String::new());
const NOT_SERVING: BackendState = BackendState::NotServing(String::new());

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], port))
}

fn two_backends() -> Pool {
    let mut pool = Pool::new(false);
    pool.found([1, 2].map(address), seconds(0));
    pool
}

/// Records a probe that starts and ends in the given seconds.
fn probe(pool: &mut Pool, port: u16, state: BackendState, [start, end]: [u64; 2]) {
    pool.known.entry(address(port)).and_modify(|it| it.probed_at = seconds(start));
    pool.record_probe(address(port), state, seconds(end));
}

#[test]
fn the_time_to_close_depends_on_both_backends() {
    // The backend's state before and during the fault, whether it answers clients, and the other one.
    for (before, during, answers, other, expected) in [
        (Serving, UNRESPONSIVE, true, Serving, Some(3)),
        (Slow, UNRESPONSIVE, false, Serving, Some(3)),
        (Slow, UNRESPONSIVE, true, Serving, Some(10)),
        (Serving, UNRESPONSIVE, false, Slow, Some(6)),
        (Serving, UNRESPONSIVE, true, Slow, Some(10)),
        (Serving, UNRESPONSIVE, false, UNRESPONSIVE, None),
        (Serving, Slow, false, Serving, None),
        (Serving, NOT_SERVING, false, Serving, None),
        (Leader, NOT_SERVING, false, Leader, None),
    ] {
        let mut pool = two_backends();
        let lost_at = (0..60).find(|&now| {
            probe(&mut pool, 1, other.clone(), [now; 2]);
            probe(&mut pool, 2, if now < 2 { &before } else { &during }.clone(), [now; 2]);
            pool.last_received.insert(address(2), seconds(if answers { now } else { 2 }));
            !pool.routing(seconds(now)).lost.is_empty()
        });
        assert_eq!(lost_at.map(|it| it - 2), expected, "{before:?}, {during:?}, {answers}, {other:?}");
    }
}

#[test]
fn without_a_serving_backend_responsive_ones_are_used() {
    let mut pool = two_backends();
    probe(&mut pool, 1, UNRESPONSIVE, [0, 0]);
    probe(&mut pool, 2, NOT_SERVING, [0, 0]);
    assert_eq!(pool.routing(seconds(60)).usable, [address(2)]);
    probe(&mut pool, 2, UNRESPONSIVE, [60, 60]);
    assert_eq!(pool.routing(seconds(120)).usable, [1, 2].map(address));
}

#[test]
fn the_leader_is_preferred_and_the_wait_for_the_next_one_is_bounded() {
    let mut pool = two_backends();
    probe(&mut pool, 1, Serving, [0, 0]);
    assert_eq!(pool.routing(seconds(0)).preference, Preference::Any, "there was no leader yet");

    probe(&mut pool, 2, Leader, [1, 1]);
    assert_eq!(pool.routing(seconds(1)).preference, Preference::Leader(address(2)));
    assert_eq!(pool.summary(), "10.0.0.1:1 is serving; 10.0.0.1:2 is the leader");

    probe(&mut pool, 2, UNRESPONSIVE, [2, 3]);
    assert_eq!(pool.routing(seconds(6)).preference, Preference::NextLeader);
    assert_eq!(pool.routing(seconds(7)).preference, Preference::Any, "the leader may be unreachable");

    probe(&mut pool, 1, Leader, [9, 9]);
    pool.found([address(2)], seconds(10));
    assert_eq!(pool.routing(seconds(10)).preference, Preference::NextLeader, "the leader is not listed");
}

#[test]
fn a_follower_gets_calls_once_it_shows_that_it_has_a_leader() {
    for state in [UNRESPONSIVE, NOT_SERVING] {
        let mut pool = two_backends();
        probe(&mut pool, 2, Leader, [0, 0]);
        probe(&mut pool, 2, state, [1, 2]);
        probe(&mut pool, 1, Serving, [2, 2]);
        assert_eq!(pool.routing(seconds(3)).preference, Preference::NextLeader, "the leader may be stopping");

        probe(&mut pool, 1, Serving, [3, 3]);
        assert_eq!(pool.routing(seconds(3)).preference, Preference::Any);
    }
}

#[test]
fn calls_do_not_wait_after_a_handover() {
    let mut pool = two_backends();
    probe(&mut pool, 2, Leader, [0, 0]);
    probe(&mut pool, 1, Serving, [0, 0]);
    probe(&mut pool, 2, Serving, [1, 1]);

    assert_eq!(pool.routing(seconds(1)).preference, Preference::Any);
    assert_eq!(pool.advance(seconds(1)), [address(1)], "the search for the next leader begins");
}

#[test]
fn a_replaced_leader_is_lost_at_once_only_if_it_sends_nothing() {
    let at = Duration::from_millis;
    for (last_received, lost_at) in [(at(9_500), at(11_300)), (at(11_100), at(12_100))] {
        let mut pool = two_backends();
        probe(&mut pool, 1, Leader, [0, 0]);
        probe(&mut pool, 2, Serving, [0, 0]);
        pool.advance(seconds(10));
        pool.advance(seconds(11));
        pool.record_probe(address(2), Leader, at(11_200));
        pool.last_received.insert(address(1), last_received);

        assert_eq!(pool.routing(lost_at.saturating_sub(at(1))).lost, []);
        assert_eq!(pool.routing(lost_at).lost, [address(1)]);

        // Even an error is a response.
        pool.record_probe(address(1), UNRESPONSIVE, at(11_250));
        pool.advance(at(11_400));
        assert_eq!(pool.routing(lost_at).lost, []);
    }
}

#[test]
fn a_spare_is_probed_rarely_until_another_probe_is_late() {
    let mut pool = two_backends();
    assert_eq!(pool.advance(seconds(0)), [1, 2].map(address));
    probe(&mut pool, 1, Leader, [0, 0]);
    probe(&mut pool, 2, Serving, [0, 0]);
    assert_eq!(pool.advance(seconds(1)), [address(1)]);
    assert_eq!(pool.advance(pool.wakes_at(seconds(1)).unwrap()), [address(2)]);
    assert_eq!(pool.advance(seconds(60)), [], "both probes are open");
}

proptest! {
    #[test]
    fn backends_that_pass_now_and_then_keep_their_connections(
        gaps in [2..10_u64, 2..10], offset in 0..10_u64,
    ) {
        let mut pool = two_backends();
        for now in 0..100 {
            for (port, passes) in [(1, now % gaps[0] == 0), (2, (now + offset) % gaps[1] == 0)] {
                probe(&mut pool, port, if passes { Serving } else { UNRESPONSIVE }, [now; 2]);
                prop_assert!(pool.routing(seconds(now)).lost.is_empty());
            }
        }
    }

    #[test]
    fn a_backend_is_lost_only_if_it_fails_while_another_serves(
        steps in prop::collection::vec((1..4_u16, 0..5_usize, 0..3_u64, any::<[bool; 3]>()), 0..60),
    ) {
        let (mut pool, mut now, mut last) = (Pool::new(false), 0, BTreeMap::new());
        for (port, state, pause, listed) in steps {
            let state = [Serving, Slow, Leader, NOT_SERVING, UNRESPONSIVE][state].clone();
            now += pause;
            let listed: Vec<_> = (1..4).filter(|port| listed[usize::from(*port) - 1]).map(address).collect();
            pool.found(listed.iter().copied(), seconds(now));
            probe(&mut pool, port, state.clone(), [now; 2]);
            last.insert(address(port), state);
            last.retain(|address, _| listed.contains(address));

            let routing = pool.routing(seconds(now));
            prop_assert_eq!(routing.usable.is_empty(), listed.is_empty());
            prop_assert!(routing.usable.iter().chain(&routing.lost).all(|address| listed.contains(address)));
            let serves = |address: &SocketAddr| last.get(address).is_some_and(BackendState::serves);
            if let Preference::Leader(leader) = routing.preference {
                prop_assert!(routing.usable.contains(&leader) && last[&leader] == Leader);
            }
            prop_assert_eq!(routing.serving, listed.iter().any(serves));
            prop_assert!(!routing.lost.iter().any(serves));
            if !routing.lost.is_empty() || listed.iter().any(serves) {
                prop_assert!(routing.usable.iter().all(serves) && !routing.usable.is_empty());
            }
        }
    }
}
