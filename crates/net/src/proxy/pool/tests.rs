//! Example and property tests of the routing decisions.

use proptest::prelude::*;

use super::*;

const DISCONNECT: DisconnectAfter =
    DisconnectAfter { unresponsive: Duration::from_secs(3), not_serving: None, terminating: None };

fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], port))
}

fn unresponsive() -> BackendState {
    BackendState::Unresponsive("no answer".into())
}

fn not_serving() -> BackendState {
    BackendState::NotServing("draining".into())
}

fn usable(ports: &[u16]) -> Routing {
    Routing { usable: ports.iter().copied().map(address).collect(), ..Routing::default() }
}

fn serving(ports: &[u16]) -> Routing {
    Routing { serving: true, ..usable(ports) }
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[test]
fn an_unresponsive_backend_is_lost_after_three_seconds_and_a_draining_one_never() {
    let mut pool = Pool::new(DISCONNECT);
    pool.found([address(1), address(2)], seconds(0));
    assert_eq!(pool.routing(seconds(0)).usable, [address(1), address(2)], "no backend was probed yet");
    assert!(pool.record_probe(address(1), BackendState::Serving, seconds(0), seconds(0)));
    assert!(pool.record_probe(address(2), unresponsive(), seconds(1), seconds(1)));
    pool.record_probe(address(1), BackendState::Serving, seconds(3), seconds(3));
    assert_eq!(pool.routing(seconds(3)), serving(&[1]));
    assert!(!pool.record_probe(address(2), unresponsive(), seconds(3), seconds(3)), "the state is unchanged");
    assert_eq!(pool.routing(seconds(4)), Routing { lost: vec![address(2)], ..serving(&[1]) });
    assert!(pool.record_probe(address(2), not_serving(), seconds(5), seconds(5)));
    assert_eq!(pool.routing(seconds(500)), serving(&[1]));
    assert_eq!(pool.summary(), "10.0.0.1:1 is serving; 10.0.0.1:2 is not serving: draining");
}

#[test]
fn after_a_total_outage_a_backend_is_probed_again_before_it_is_lost() {
    let mut pool = Pool::new(DISCONNECT);
    pool.found([address(1), address(2)], seconds(0));
    pool.record_probe(address(1), unresponsive(), seconds(0), seconds(0));
    pool.record_probe(address(2), unresponsive(), seconds(0), seconds(0));
    pool.record_probe(address(2), unresponsive(), seconds(59), seconds(59));
    pool.record_probe(address(1), BackendState::Serving, seconds(60), seconds(60));
    pool.record_probe(address(1), BackendState::Serving, seconds(61), seconds(61));
    assert_eq!(pool.routing(seconds(61)), serving(&[1]), "the other backend may have recovered too");
    pool.record_probe(address(2), unresponsive(), seconds(60), seconds(61));
    assert_eq!(pool.routing(seconds(61)).lost, [address(2)]);
}

#[test]
fn a_backend_that_is_not_serving_is_lost_if_configured() {
    let mut pool = Pool::new(DisconnectAfter { not_serving: Some(seconds(3)), ..DISCONNECT });
    pool.found([address(1), address(2)], seconds(0));
    pool.record_probe(address(1), BackendState::Serving, seconds(0), seconds(0));
    pool.record_probe(address(2), not_serving(), seconds(0), seconds(0));
    pool.record_probe(address(1), BackendState::Serving, seconds(2), seconds(2));
    assert_eq!(pool.routing(seconds(3)).lost, [address(2)]);
}

#[test]
fn a_slow_backend_is_better_than_an_unresponsive_one_after_ten_seconds() {
    let mut pool = Pool::new(DISCONNECT);
    pool.found([address(1), address(2)], seconds(0));
    for second in 0..=10 {
        assert_eq!(pool.routing(seconds(second)).lost, []);
        pool.record_probe(address(1), BackendState::Serving, seconds(second), seconds(second + 1));
        pool.record_probe(address(2), unresponsive(), seconds(second), seconds(second + 1));
    }
    assert_eq!(pool.routing(seconds(11)).lost, [address(2)]);
    assert!(!pool.is_comparing(seconds(11)));
}

#[test]
fn one_late_probe_is_enough_only_against_a_backend_that_has_stalled() {
    let mut pool = Pool::new(DISCONNECT);
    pool.found([address(1), address(2)], seconds(0));
    pool.record_probe(address(1), BackendState::Serving, seconds(0), seconds(1));
    pool.record_probe(address(2), unresponsive(), seconds(0), seconds(1));
    pool.last_received.insert(address(2), seconds(2));
    assert_eq!(pool.routing(seconds(7)).lost, []);
    assert_eq!(pool.routing(seconds(8)).lost, [address(2)]);
}

#[test]
fn a_backend_gets_more_time_only_if_it_was_slow_and_still_answers_clients() {
    let lost_after = |late_passes: u64, answers: bool| {
        let mut pool = Pool::new(DISCONNECT);
        pool.found([address(1), address(2)], seconds(0));
        for second in 0..late_passes {
            pool.record_probe(address(2), BackendState::Serving, seconds(second), seconds(second + 1));
        }
        (0..60).find(|elapsed| {
            let now = seconds(2 + elapsed);
            pool.record_probe(address(1), BackendState::Serving, now, now);
            pool.record_probe(address(2), unresponsive(), now, now);
            pool.last_received.insert(address(2), if answers { now } else { seconds(2) });
            !pool.routing(now).lost.is_empty()
        })
    };
    assert_eq!([lost_after(2, true), lost_after(2, false), lost_after(1, true)], [10, 3, 3].map(Some));
}

#[test]
fn the_last_backend_to_recover_from_a_common_stall_gets_more_time_unless_it_is_frozen_or_led() {
    let lost_after = |before: BackendState, answers: bool| {
        let mut pool = Pool::new(DISCONNECT);
        pool.found([address(1), address(2)], seconds(0));
        pool.record_probe(address(2), before, seconds(0), seconds(0));
        (0..60).find(|second| {
            let now = seconds(*second);
            let other = if *second < 2 { unresponsive() } else { BackendState::Serving };
            pool.record_probe(address(1), other, now, now);
            pool.record_probe(address(2), unresponsive(), now, now);
            pool.last_received.insert(address(2), if answers { now } else { seconds(0) });
            !pool.routing(now).lost.is_empty()
        })
    };
    assert_eq!(lost_after(BackendState::Serving, true), Some(10));
    assert_eq!(lost_after(BackendState::Serving, false), Some(3));
    assert_eq!(lost_after(BackendState::Leader, true), Some(3));
}

#[test]
fn a_backend_that_passes_after_each_miss_is_slow_even_without_clients() {
    for has_clients in [true, false] {
        let mut pool = Pool::new(DISCONNECT);
        pool.found([address(1), address(2)], seconds(0));
        let lost_at = (0..60).find(|second| {
            let state = if [1, 3].contains(second) { BackendState::Serving } else { unresponsive() };
            let now = seconds(*second);
            pool.record_probe(address(1), BackendState::Serving, now, now);
            pool.record_probe(address(2), state, now, now);
            pool.last_received.extend(has_clients.then_some((address(2), now)));
            !pool.routing(now).lost.is_empty()
        });
        assert_eq!(lost_at, Some(4 + 10), "{has_clients}");
    }
}

#[test]
fn without_a_serving_backend_responsive_ones_are_used_and_none_is_lost() {
    let mut pool = Pool::new(DISCONNECT);
    pool.found([address(1), address(2)], seconds(0));
    pool.record_probe(address(1), unresponsive(), seconds(0), seconds(0));
    pool.record_probe(address(2), not_serving(), seconds(0), seconds(0));
    assert_eq!(pool.routing(seconds(60)), usable(&[2]));
    pool.record_probe(address(2), unresponsive(), seconds(60), seconds(60));
    assert_eq!(pool.routing(seconds(120)), usable(&[1, 2]));
}

#[test]
fn the_routing_changes_when_the_only_backend_starts_serving() {
    let mut pool = Pool::new(DISCONNECT);
    pool.found([address(1)], seconds(0));
    pool.record_probe(address(1), unresponsive(), seconds(0), seconds(0));
    assert_eq!(pool.routing(seconds(1)), usable(&[1]), "there is no other backend");
    pool.record_probe(address(1), BackendState::Serving, seconds(1), seconds(1));
    assert_eq!(pool.routing(seconds(1)), serving(&[1]));
}

#[test]
fn the_leader_is_preferred_and_the_wait_for_the_next_one_is_bounded() {
    let mut pool = Pool::new(DISCONNECT);
    pool.found([address(1), address(2)], seconds(0));
    pool.record_probe(address(1), BackendState::Serving, seconds(0), seconds(0));
    assert_eq!(pool.routing(seconds(0)).preference, Preference::Any, "there was no leader yet");
    assert!(pool.record_probe(address(2), BackendState::Leader, seconds(1), seconds(1)));
    let both = Routing { preference: Preference::Leader(address(2)), ..serving(&[1, 2]) };
    assert_eq!(pool.routing(seconds(1)), both);
    assert_eq!(pool.summary(), "10.0.0.1:1 is serving; 10.0.0.1:2 is the leader");
    pool.record_probe(address(2), unresponsive(), seconds(2), seconds(3));
    assert_eq!(pool.routing(seconds(3)), Routing { preference: Preference::NextLeader, ..serving(&[1]) });
    assert_eq!(pool.routing(seconds(7)).preference, Preference::Any, "the leader may be unreachable");
    pool.record_probe(address(1), BackendState::Leader, seconds(9), seconds(9));
    assert_eq!(pool.routing(seconds(9)).preference, Preference::Leader(address(1)));
    pool.found([address(2)], seconds(10));
    assert_eq!(
        pool.routing(seconds(10)).preference,
        Preference::NextLeader,
        "the leader is no longer listed"
    );
}

#[test]
fn the_wait_for_the_next_leader_ends_if_the_old_one_is_alive() {
    let mut pool = Pool::new(DISCONNECT);
    pool.found([address(1), address(2)], seconds(0));
    pool.record_probe(address(1), BackendState::Serving, seconds(0), seconds(0));
    pool.record_probe(address(2), BackendState::Leader, seconds(0), seconds(0));
    pool.record_probe(address(2), not_serving(), seconds(0), seconds(3));
    pool.record_probe(address(1), BackendState::Serving, seconds(2), seconds(3));
    assert_eq!(
        pool.routing(seconds(3)).preference,
        Preference::NextLeader,
        "the probe predates the leader's loss"
    );
    pool.record_probe(address(1), BackendState::Serving, seconds(3), seconds(3));
    assert_eq!(
        pool.routing(seconds(3)).preference,
        Preference::NextLeader,
        "a new leader would respond shortly"
    );
    assert_eq!(pool.routing(seconds(3) + LEADER_PROBE_WAIT).preference, Preference::Any);
}

#[test]
fn a_terminating_leader_gets_time_to_transfer_leadership() {
    let mut pool = Pool::new(DISCONNECT);
    pool.found([address(1), address(2)], seconds(0));
    pool.record_probe(address(2), BackendState::Leader, seconds(0), seconds(0));
    pool.record_probe(address(2), unresponsive(), seconds(1), seconds(1));
    pool.record_probe(address(1), BackendState::Serving, seconds(1), seconds(1));
    assert_eq!(pool.routing(Duration::from_millis(3900)).preference, Preference::NextLeader);
    assert_eq!(pool.routing(seconds(4)).preference, Preference::Any);
    pool.record_probe(address(1), BackendState::Leader, seconds(2), seconds(2));
    assert_eq!(pool.routing(seconds(2)).preference, Preference::Leader(address(1)));
}

fn state() -> impl Strategy<Value = BackendState> {
    prop_oneof![
        Just(BackendState::Serving),
        Just(BackendState::Leader),
        Just(not_serving()),
        Just(unresponsive())
    ]
}

proptest! {
    #[test]
    fn single_lucky_probes_close_no_connection(
        steps in prop::collection::vec((1..4_u16, any::<bool>()), 0..100),
    ) {
        let mut pool = Pool::new(DISCONNECT);
        pool.found((1..4).map(address), seconds(0));
        let mut passed = [false; 4];
        for (second, (port, is_lucky)) in (0..).zip(steps) {
            let passes = &mut passed[usize::from(port)];
            *passes = is_lucky && !*passes;
            let state = if *passes { BackendState::Serving } else { unresponsive() };
            pool.record_probe(address(port), state, seconds(second), seconds(second));
            prop_assert!(pool.routing(seconds(second)).lost.is_empty());
        }
    }

    #[test]
    fn a_backend_is_lost_only_if_it_fails_while_another_serves(
        steps in prop::collection::vec((1..4_u16, state(), 0..3_u64, any::<[bool; 3]>()), 0..60),
        refusing in prop::option::of(0..5_u64),
    ) {
        let mut pool = Pool::new(DisconnectAfter { not_serving: refusing.map(seconds), ..DISCONNECT });
        let mut now = 0;
        let mut last = BTreeMap::new();
        for (port, state, pause, listed) in steps {
            now += pause;
            let listed: Vec<_> = (1..4).filter(|port| listed[usize::from(*port) - 1]).map(address).collect();
            last.retain(|address, _| listed.contains(address));
            pool.found(listed.iter().copied(), seconds(now));
            pool.record_probe(address(port), state.clone(), seconds(now), seconds(now));
            if listed.contains(&address(port)) {
                last.insert(address(port), state);
            }
            let routing = pool.routing(seconds(now));
            prop_assert_eq!(routing.usable.is_empty(), listed.is_empty());
            prop_assert!(routing.usable.iter().chain(&routing.lost).all(|address| listed.contains(address)));
            let serves = |address: &SocketAddr| last.get(address).is_some_and(BackendState::serves);
            if let Preference::Leader(leader) = routing.preference {
                prop_assert!(routing.usable.contains(&leader) && last[&leader] == BackendState::Leader);
            }
            prop_assert_eq!(routing.serving, listed.iter().any(serves));
            prop_assert!(!routing.lost.iter().any(serves));
            if !routing.lost.is_empty() || listed.iter().any(serves) {
                prop_assert!(routing.usable.iter().all(serves) && !routing.usable.is_empty());
            }
        }
    }
}
