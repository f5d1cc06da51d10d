//! The rules that protect the quorum and the data. `tests/simulation/faults.rs` tests the timing.

use super::*;

const START: Duration = Duration::ZERO;

fn peers(peers_serving: usize, voters: usize) -> Diagnosis {
    Diagnosis { peers_serving, voters, ..Diagnosis::default() }
}

/// A member whose reads had these results.
fn after_reads(results: &[bool]) -> MemberHealth {
    let mut health = MemberHealth::default();
    for passed in results {
        let result = if *passed { Ok(Duration::ZERO) } else { Err("no response".to_owned()) };
        health.observe(Observation::Response(Probe::QuorumRead, result), START);
    }
    health
}

fn without_data(mut health: MemberHealth) -> MemberHealth {
    health.observe(Observation::Files(Files { served: true, ..Files::default() }), START);
    health
}

fn is_alive(health: &mut MemberHealth, found: Diagnosis, now: Duration) -> bool {
    health.observe(Observation::Diagnosis(found), now).alive.is_ok()
}

#[test]
fn members_with_deleted_data_are_killed_one_at_a_time() {
    let health = &mut without_data(after_reads(&[true]));
    assert!(is_alive(health, Diagnosis { peer_is_replaced_first: true, ..peers(2, 3) }, START));
    assert!(is_alive(health, peers(1, 3), START), "that peer is being replaced");
    assert!(!is_alive(health, peers(2, 3), START));
}

#[test]
fn an_unresponsive_member_is_killed_only_if_the_peers_have_a_quorum_without_it() {
    let health = &mut after_reads(&[false]);
    assert!(is_alive(health, peers(1, 3), START), "the serving peer may depend on this member's vote");
    assert!(is_alive(health, peers(2, 5), START), "there are more voters than desired members");
    assert!(is_alive(health, Diagnosis { receiving_data: true, ..peers(2, 3) }, START));
    assert!(!is_alive(health, peers(2, 3), START));
    assert_eq!(health.liveness(2 * DIAGNOSIS_MAX_AGE), Ok(()), "the diagnosis is stale");
}

#[test]
fn a_long_hang_is_ended_if_that_can_cost_nothing() {
    let survives = |mut health, found| {
        assert!(is_alive(&mut health, found, START));
        is_alive(&mut health, found, HUNG_WITHOUT_QUORUM_AFTER)
    };
    let hung = || after_reads(&[true, false]);
    assert!(!survives(hung(), peers(0, 0)));
    assert!(survives(hung(), peers(1, 3)), "a peer depends on its vote");
    assert!(survives(hung(), Diagnosis { reports_defragmentation: Some(true), ..peers(0, 0) }));
    assert!(survives(after_reads(&[false]), peers(0, 0)), "it waits for its first quorum");
    assert!(survives(without_data(hung()), peers(0, 0)), "the last copy");
}

#[test]
fn each_defragmentation_has_its_own_timeout() {
    let found = Diagnosis { reports_defragmentation: Some(true), ..peers(2, 3) };
    let health = &mut after_reads(&[true, false]);
    assert!(is_alive(health, found, START) && !is_alive(health, found, DEFRAGMENT_TIMEOUT));
    for result in [Ok(Duration::ZERO), Err(String::new())] {
        health.observe(Observation::Response(Probe::QuorumRead, result), DEFRAGMENT_TIMEOUT);
    }
    assert!(is_alive(health, found, DEFRAGMENT_TIMEOUT));
}
