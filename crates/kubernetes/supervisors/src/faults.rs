//! The table of faults: three etcd members, two API servers and a controller's proxy, in simulated
//! time (`docs/design/supervisors.md#table-of-faults`). The rows for etcd's own supervisors are in
//! `etcd-planner`.
//!
//! Each row describes the situation at a time in seconds, where 0 is the start of the fault. The controller
//! first uses API server 0, and member 0 first leads.

mod fakes;
mod outcome;
mod supervisors;

use base_status::Reason;

use self::fakes::{FROZEN, HEALTHY, Situation};
use self::outcome::runs;

#[test]
fn an_api_server_freezes() {
    for run in runs(|_| Situation { api_servers: [FROZEN, 0.0], ..HEALTHY }) {
        run.holds("it leaves the Service", run.unready[0] <= 2.3);
        run.holds("the controller leaves it", run.controller_moved <= 5.9);
        run.holds("its supervisor can kill it", run.liveness_failed_for[0] >= 30.0);
        run.keeps_an_endpoint();
    }
}

#[test]
fn an_api_server_freezes_while_the_other_is_slow() {
    for run in [1.0, 1.5]
        .into_iter()
        .flat_map(|slow| runs(move |_| Situation { api_servers: [FROZEN, slow], ..HEALTHY }))
    {
        run.holds("the controller leaves it within the renew deadline", run.controller_moved < 10.0);
        run.holds("it leaves the Service for good", run.last_ready[0] <= 10.5);
        run.keeps_an_endpoint();
    }
}

#[test]
fn an_api_server_freezes_and_the_other_becomes_slow_later() {
    let pauses: fn(f64) -> f64 = |time| if time % 2.8 < 1.3 { FROZEN } else { 0.0 };
    for (from, other) in [(6.0, pauses), (3.0, |_| 3.0)] {
        let api_servers = move |time| [FROZEN, if time < from { 0.0 } else { other(time - from) }];
        for run in runs(move |time| Situation { api_servers: api_servers(time), ..HEALTHY }) {
            run.holds("it stays out of the Service", run.last_ready[0] <= 2.3);
            run.keeps_an_endpoint();
        }
    }
}

#[test]
fn etcd_elects_a_leader() {
    for election in [1.0, 2.0, 4.0] {
        for run in runs(move |time| Situation { leader: (time >= election).then_some(1), ..HEALTHY }) {
            run.holds("both API servers stay ready", run.unready.iter().all(|it| it.is_infinite()));
            run.closes_and_kills_nothing();
        }
    }
}

#[test]
fn the_etcd_leader_freezes() {
    let members = [FROZEN, 0.0, 0.0];
    for run in runs(move |time| Situation { members, leader: (time >= 1.5).then_some(1), ..HEALTHY }) {
        run.holds("the API servers leave it", run.left_member.iter().all(|it| *it <= 4.2));
        run.holds("an eviction can soon rely on them", run.last_not_working.iter().all(|it| *it <= 5.3));
        run.holds("the controller stays", run.controller_moved.is_infinite());
        run.holds("both API servers stay ready", run.unready.iter().all(|it| it.is_infinite()));
    }
}

#[test]
fn the_node_of_the_etcd_leader_dies() {
    for election in [1.0, 2.0, 2.5] {
        let members = [FROZEN, 0.0, 0.0];
        let leader = move |time| (time >= election).then_some(1);
        for run in runs(move |time| Situation { members, leader: leader(time), ..HEALTHY }) {
            // The next probe starts within a second, and is overdue a second later.
            let has_evidence = f64::max(election, 2.0);
            let follows = |left: &f64| (election..=has_evidence + 0.3).contains(left);
            run.holds("the API servers follow the next leader", run.left_member.iter().all(follows));
        }
    }
}

#[test]
fn the_former_etcd_leader_is_the_last_to_learn_of_an_election() {
    for election in [1.0, 2.0] {
        for run in runs(move |time| {
            let members = [if time < election + 0.04 { FROZEN } else { 0.0 }, 0.0, 0.0];
            Situation { members, leader: (time >= election).then_some(1), ..HEALTHY }
        }) {
            run.closes_and_kills_nothing();
        }
    }
}

#[test]
fn the_api_servers_are_briefly_cut_off_from_etcd() {
    for members in [[FROZEN, 0.0, 0.0], [FROZEN; 3]] {
        for cut in [1.5, 2.5] {
            for run in runs(move |time| if time < cut { Situation { members, ..HEALTHY } } else { HEALTHY }) {
                run.closes_and_kills_nothing();
            }
        }
    }
}

#[test]
fn the_etcd_leader_pauses_while_it_hands_over() {
    for run in runs(|time| match time {
        ..0.9 => Situation { members: [FROZEN, 0.0, 0.0], leader: Some(1), ..HEALTHY },
        _ => Situation { leader: Some(1), ..HEALTHY },
    }) {
        run.closes_and_kills_nothing();
    }
}

#[test]
fn a_slow_etcd_leader_stalls_and_loses_an_election() {
    for run in runs(|time| match time {
        ..20.0 => Situation { members: [1.0, 0.0, 0.0], ..HEALTHY },
        ..21.0 => Situation { members: [FROZEN, 0.0, 0.0], leader: None, ..HEALTHY },
        ..22.0 => Situation { members: [FROZEN, 0.0, 0.0], leader: Some(1), ..HEALTHY },
        _ => Situation { members: [1.0, 0.0, 0.0], leader: Some(1), ..HEALTHY },
    }) {
        run.closes_and_kills_nothing();
    }
}

#[test]
fn etcd_loses_its_quorum() {
    for run in runs(|_| Situation { leader: None, ..HEALTHY }) {
        // An eviction reads the status 2.9 s after a partition, and upstream can reuse a check for 1 s.
        run.holds("no eviction relies on an API server", run.last_working.iter().all(|it| *it <= 1.9));
        run.holds("the API servers become unready", run.last_ready.iter().all(|it| *it <= 8.5));
        run.closes_and_kills_nothing();
        run.adds_no_load();
    }
}

#[test]
fn the_only_etcd_member_is_replaced() {
    let single = Situation { has_one_member: true, ..HEALTHY };
    for run in runs(move |time| Situation { leader: (time >= 25.0).then_some(0), ..single }) {
        run.holds("no eviction relies on an API server", run.last_not_working.iter().all(|it| *it >= 25.0));
        run.holds("the status says so in time", run.held_requests.iter().all(|it| *it <= 8.5));
        run.keeps_an_endpoint();
        run.closes_and_kills_nothing();
    }
}

#[test]
fn one_api_server_is_cut_off_from_the_only_etcd_member() {
    for run in runs(|_| Situation { has_one_member: true, etcd_denies: [true, false], ..HEALTHY }) {
        run.holds("it leaves the Service for good", run.last_ready[0] <= 8.5);
        run.keeps_an_endpoint();
    }
}

#[test]
fn all_disks_are_slow() {
    for run in [0.5, 1.0, 2.0, 3.0]
        .into_iter()
        .flat_map(|slow| runs(move |_| Situation { members: [slow; 3], ..HEALTHY }))
    {
        run.holds("the API servers are not blamed", run.reasons.is_empty());
        run.keeps_an_endpoint();
        run.closes_and_kills_nothing();
        run.adds_no_load();
    }
}

#[test]
fn a_slow_leader_hands_over_and_finishes_its_requests() {
    for run in runs(|time| match time {
        ..20.0 => Situation { members: [1.0; 3], ..HEALTHY },
        ..27.0 => Situation { members: [3.0, 0.0, 0.0], leader: Some(1), ..HEALTHY },
        _ => Situation { leader: Some(1), ..HEALTHY },
    }) {
        run.holds("the watches follow", run.watches_moved.iter().all(|it| (20.0..30.0).contains(it)));
        run.closes_and_kills_nothing();
    }
}

#[test]
fn one_api_server_is_slow() {
    for run in runs(|_| Situation { api_servers: [1.5, 0.0], ..HEALTHY }) {
        run.holds("the status names it", run.reasons == [Reason::APIServerOverloaded]);
        run.keeps_an_endpoint();
        run.closes_and_kills_nothing();
    }
}

#[test]
fn all_api_servers_stall_and_one_recovers_later() {
    for stall in [3.0, 5.0, 15.0] {
        let until = |time, end| if time < end { FROZEN } else { 0.0 };
        let api_servers = move |time| [until(time, stall + 2.0), until(time, stall)];
        for run in runs(move |time| Situation { api_servers: api_servers(time), ..HEALTHY }) {
            run.keeps_an_endpoint();
            run.closes_and_kills_nothing();
        }
    }
}

#[test]
fn all_members_stall_and_the_leader_recovers_later() {
    for run in runs(|time| match time {
        ..15.0 => Situation { members: [FROZEN; 3], leader: None, ..HEALTHY },
        ..16.0 => Situation { members: [FROZEN, 0.0, 0.0], leader: Some(1), ..HEALTHY },
        _ => Situation { leader: Some(1), ..HEALTHY },
    }) {
        run.closes_and_kills_nothing();
    }
}

#[test]
fn one_api_server_cannot_read_objects() {
    for other in [0.0, 1.0] {
        let situation = Situation { cannot_read: [true, false], api_servers: [0.0, other], ..HEALTHY };
        for run in runs(move |_| situation) {
            run.holds("it leaves the Service", run.last_ready[0] <= 21.0);
            run.holds("the controller leaves it", run.controller_moved <= 25.0);
            run.holds("no eviction relies on it", run.last_working[0] <= 7.0);
            run.holds("no planned restart relies on it", run.last_able_to_take_over[0] <= 13.0);
            run.holds("only this one restarts", run.restarted[0] <= 40.0 && run.restarted[1].is_infinite());
            run.keeps_an_endpoint();
        }
    }
}

#[test]
fn no_api_server_can_read_objects() {
    for run in runs(|_| Situation { cannot_read: [true; 2], ..HEALTHY }) {
        run.holds("the status names the fault", run.reasons == [Reason::APIServerStorageFailing]);
        run.holds("none restarts", run.restarted.iter().all(|it| it.is_infinite()));
        run.keeps_an_endpoint();
    }
}

#[test]
fn etcd_denies_all_api_servers() {
    for run in runs(|_| Situation { etcd_denies: [true; 2], etcd_denies_proxies: true, ..HEALTHY }) {
        run.holds("the network is not blamed", !run.reasons.contains(&Reason::APIServerStorageFailing));
        run.closes_and_kills_nothing();
    }
}

#[test]
fn etcd_denies_one_api_server() {
    for run in runs(|_| Situation { etcd_denies: [true, false], ..HEALTHY }) {
        run.holds("it leaves the Service", run.last_ready[0] <= 8.5);
        run.holds("the controller leaves it", run.controller_moved < 15.0);
        run.holds("it does not restart", run.restarted[0].is_infinite() && run.liveness_failed_for[0] < 30.0);
        run.keeps_an_endpoint();
    }
}

#[test]
fn etcd_denies_only_the_probes_of_the_proxies() {
    for run in runs(|_| Situation { etcd_denies_proxies: true, ..HEALTHY }) {
        run.holds("both API servers stay ready", run.unready.iter().all(|it| it.is_infinite()));
        run.closes_and_kills_nothing();
    }
}

#[test]
fn the_api_servers_reject_all_probes() {
    for run in runs(|_| Situation { rejects_certificates: true, ..HEALTHY }) {
        run.holds("the status names the denial", run.reasons == [Reason::CredentialsRejected]);
        run.closes_and_kills_nothing();
    }
}

#[test]
fn everything_is_late() {
    for late in [0.3, 0.6, 1.0, 2.0] {
        let situation =
            Situation { api_servers: [late; 2], members: [late; 3], supervisors: late / 2.0, ..HEALTHY };
        for run in runs(move |_| situation) {
            run.keeps_an_endpoint();
            run.closes_and_kills_nothing();
            run.adds_no_load();
        }
    }
}
