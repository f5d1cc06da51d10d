//! Runs an observer on every node of a simulated network.

use base_names::Component::{Etcd, KubeApiserver, KubeScheduler};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const NODES: usize = 4;

/// The Pods on these nodes, as one observer sees them. Every node also runs a scheduler.
fn view(servers: &[usize], members: &[usize], health: impl Fn(usize) -> Health) -> Vec<Replica> {
    let groups = [(KubeApiserver, servers), (Etcd, members), (KubeScheduler, &[0, 1, 2, 3])];
    let pods =
        groups.into_iter().flat_map(|(component, nodes)| nodes.iter().map(move |node| (component, *node)));
    pods.map(|(component, node)| Replica {
        name: String::new(),
        uid: String::new(),
        component,
        revision: String::new(),
        node: Some(node.to_string()),
        addresses: Vec::new(),
        in_service: true,
        terminating: false,
        health: health(node),
    })
    .collect()
}

fn working_if(is_reachable: bool) -> Health {
    if is_reachable { Health::Working } else { Health::Unreachable }
}

fn first_node_is_dead() -> Vec<Replica> {
    view(&[0, 1], &[0, 1, 2], |node| working_if(node != 0))
}

fn evicted(all: &[Replica]) -> Vec<usize> {
    (0..all.len())
        .filter(|index| Planner::default().check(&all[*index], all, Duration::ZERO).is_ok())
        .collect()
}

#[test]
fn only_the_api_server_is_evicted_from_a_dead_node() {
    assert_eq!(evicted(&first_node_is_dead()), [0]);
    assert_eq!(evicted(&view(&[0, 1], &[], |node| working_if(node != 0))), [0]);
}

#[test]
fn each_doubt_prevents_the_eviction() {
    let obstacle = |index: usize, change: fn(&mut Replica)| {
        let mut all = first_node_is_dead();
        change(&mut all[index]);
        Planner::default().check(&all[0], &all, Duration::ZERO).unwrap_err()
    };

    assert_eq!(obstacle(1, |other| other.health = Health::Reachable), Obstacle::NoSurvivor);
    assert_eq!(obstacle(1, |other| other.in_service = false), Obstacle::NoSurvivor);
    assert_eq!(obstacle(1, |other| other.revision = "surge".to_owned()), Obstacle::NotEvictable);
    assert_eq!(obstacle(2, |neighbor| neighbor.health = Health::Reachable), Obstacle::NodeResponds);
    assert_eq!(obstacle(3, |member| member.health = Health::Reachable), Obstacle::NoMajority);
}

proptest! {
    /// No Pod has noticed the partition yet, so all of them claim to work.
    #[test]
    fn only_the_side_with_the_quorum_evicts(
        servers in vec(0..NODES, 1..4), members in vec(0..NODES, 0..6), side: [bool; NODES],
    ) {
        let acts = |own: bool| !evicted(&view(&servers, &members, |node| working_if(side[node] == own))).is_empty();
        prop_assert!(!(acts(true) && acts(false)));
        if acts(true) && !members.is_empty() {
            prop_assert!(2 * members.iter().filter(|node| side[**node]).count() > members.len());
        }
    }

    /// Links fail in each direction separately. All observers decide on the same state, and the budget
    /// admits any one of their requests.
    #[test]
    fn a_working_replica_remains_in_any_network(
        servers in vec(0..NODES, 1..4), members in vec(0..NODES, 0..4),
        links in vec(vec(prop::bool::weighted(0.7), NODES), NODES), works in vec(prop::bool::weighted(0.8), NODES),
    ) {
        for reaches in links {
            let health = |node: usize| if reaches[node] && !works[node] { Health::Reachable } else { working_if(reaches[node]) };
            let gone = evicted(&view(&servers, &members, health));
            let remains = servers.iter().enumerate().any(|(index, node)| works[*node] && !gone.contains(&index));
            prop_assert!(gone.is_empty() || remains);
            prop_assert!(gone.iter().all(|index| *index < servers.len()));
        }
    }

    #[test]
    fn overload_evicts_nothing(servers in vec(0..NODES, 1..4), members in vec(0..NODES, 0..4), slow: [bool; NODES]) {
        let all = view(&servers, &members, |node| if slow[node] { Health::Reachable } else { Health::Working });
        prop_assert!(evicted(&all).is_empty());
    }

    #[test]
    fn a_flapping_network_causes_few_evictions(pauses in vec(0..400_u64, 1..60)) {
        let (all, mut planner, mut now, mut times) = (first_node_is_dead(), Planner::default(), Duration::ZERO, Vec::new());
        for pause in pauses {
            now += Duration::from_secs(pause);
            if planner.check(&all[0], &all, now).is_ok() {
                planner.record_eviction(KubeApiserver, now);
                times.push(now);
            }
        }

        prop_assert!(times.windows(MAX_EVICTIONS + 1).all(|run| run[MAX_EVICTIONS] >= run[0] + EVICTION_WINDOW));
        prop_assert!(planner.check(&all[0], &all, now + EVICTION_WINDOW).is_ok());
    }
}
