//! etcd's table of faults. Each test is one row, with varied delays and a varied moment of the fault.
//! Times are milliseconds since the start of the fault.

mod cluster;

use proptest::prelude::*;

use self::cluster::{Cluster, NEVER, Outcome, Script};
use crate::proptest_config::config;

const MINUTE: u64 = 60_000;
/// The age of the cluster at the fault. The range covers every phase of the reads and the flushes.
const AGE: std::ops::Range<u64> = 20_000..26_000;
/// A lost quorum must show before an eviction can act, 2.9 s after a partition.
const NOTICED: u64 = 2_700;
const IDLE_READ_INTERVAL: u64 = 1_500;
const IDLE_FLUSH_INTERVAL: u64 = 3_000;

const HEALTHY: Script = Script { quorum_read: 0, local_read: 0, flush: 0, defragments: false, lag: 0 };
const NO_QUORUM: Script = Script { quorum_read: NEVER, ..HEALTHY };
const FROZEN: Script = Script { local_read: NEVER, ..NO_QUORUM };

fn slow_disk(flush: u64) -> Script {
    Script { flush, quorum_read: 3 * flush, ..HEALTHY }
}

/// The followers' reads wait for the leader.
fn slow_leader(flush: u64) -> [Script; 3] {
    let follower = Script { quorum_read: flush, ..HEALTHY };
    [slow_disk(flush), follower, follower]
}

fn within(event: Option<u64>, limit: u64) -> bool {
    event.is_some_and(|at| at <= limit)
}

fn is_left_alone(it: &Outcome) -> bool {
    it.killed.or(it.transferred).is_none()
}

/// Runs a fault, and checks that it adds no load.
fn run(cluster: &mut Cluster, duration: u64, scripts: [Script; 3]) -> [Outcome; 3] {
    let outcomes = cluster.run(duration, scripts);
    for it in &outcomes {
        assert!(it.most_open_reads <= 1, "{it:?}");
        assert!(it.reads <= duration / IDLE_READ_INTERVAL + 2, "{it:?}");
        assert!(it.flushes <= duration / IDLE_FLUSH_INTERVAL + 3, "{it:?}");
    }
    outcomes
}

fn recovers(cluster: &mut Cluster) -> bool {
    run(cluster, 2_000, [HEALTHY; 3]).iter().all(is_left_alone) && cluster.is_ready()
}

proptest! {
    #![proptest_config(config(64))]

    #[test]
    fn an_election_stops_no_member_and_hides_no_later_freeze(age in AGE, lasts in 1_000..3_500_u64) {
        let cluster = &mut Cluster::new(age);
        for it in run(cluster, lasts, [NO_QUORUM; 3]) {
            assert!(is_left_alone(&it) && it.not_voting.is_none(), "{it:?}");
        }
        assert!(recovers(cluster));
        let [.., it] = run(cluster, 5_000, [HEALTHY, HEALTHY, FROZEN]);
        assert!(within(it.unready, NOTICED), "{it:?}");
    }

    #[test]
    fn a_lost_quorum_shows_at_once_and_kills_nothing(age in AGE, lasts in 3 * MINUTE..4 * MINUTE) {
        let cluster = &mut Cluster::new(age);
        for it in run(cluster, lasts, [NO_QUORUM; 3]) {
            assert!(within(it.unready, NOTICED) && is_left_alone(&it), "{it:?}");
        }
        assert!(recovers(cluster));
    }

    #[test]
    fn a_member_that_is_cut_off_is_not_killed(age in AGE, local_read in 0..800_u64) {
        let scripts = [HEALTHY, HEALTHY, Script { local_read, ..NO_QUORUM }];
        let [.., it] = run(&mut Cluster::new(age), MINUTE, scripts);
        assert!(within(it.unready, NOTICED) && is_left_alone(&it), "{it:?}");
    }

    #[test]
    fn a_frozen_member_is_killed(age in AGE) {
        let [peer, _, it] = run(&mut Cluster::new(age), MINUTE, [HEALTHY, HEALTHY, FROZEN]);
        assert!(within(it.unready, NOTICED) && within(it.killed, 14_500), "{it:?}");
        assert!(peer.doubted.is_none() && is_left_alone(&peer), "{peer:?}");
    }

    #[test]
    fn a_frozen_majority_is_killed_late(age in AGE) {
        let [peer, _, it] = run(&mut Cluster::new(age), 2 * MINUTE, [NO_QUORUM, FROZEN, FROZEN]);
        assert!(it.killed > Some(110_000) && is_left_alone(&peer), "{it:?} {peer:?}");
    }

    #[test]
    fn slow_disks_everywhere_move_nothing_and_hide_no_freeze(age in AGE, flush in 150..800_u64) {
        let (cluster, slow) = (&mut Cluster::new(age), slow_disk(flush));
        for it in run(cluster, 3 * MINUTE, [slow; 3]) {
            assert!(it.unready.is_none() && is_left_alone(&it) && within(it.disk_reported, 13_000), "{it:?}");
        }
        let [.., it] = run(cluster, MINUTE, [slow, slow, Script { flush, ..FROZEN }]);
        assert!(within(it.doubted, 3_000) && within(it.killed, 20_000), "{it:?}");
    }

    #[test]
    fn a_leaders_disk_that_is_slow_for_20_seconds_is_only_reported(age in AGE, flush in 150..800_u64) {
        let cluster = &mut Cluster::new(age);
        let [it, ..] = run(cluster, 20_000, slow_leader(flush));
        assert!(within(it.disk_reported, 13_000) && it.unready.is_none() && is_left_alone(&it), "{it:?}");
        assert!(run(cluster, 30_000, [HEALTHY; 3]).iter().all(is_left_alone));
        assert!(run(cluster, 20_000, slow_leader(flush)).iter().all(is_left_alone), "a second spell");
    }

    #[test]
    fn a_leader_whose_disk_stays_slow_hands_over(age in AGE, flush in 150..800_u64) {
        let [it, peers @ ..] = run(&mut Cluster::new(age), 3 * MINUTE, slow_leader(flush));
        assert!(within(it.transferred, 55_000), "{it:?}");
        assert!(it.killed.is_none() && peers.iter().all(is_left_alone), "{it:?} {peers:?}");
    }

    #[test]
    fn a_hung_disk_does_not_wait(age in AGE, local_read in prop::sample::select(vec![0, NEVER])) {
        let (cluster, hung) = (&mut Cluster::new(age), Script { flush: NEVER, local_read, ..NO_QUORUM });
        run(cluster, 2_000, [hung, NO_QUORUM, NO_QUORUM]);
        cluster.leader = 1;
        let [it, ..] = run(cluster, 2 * MINUTE, [hung, HEALTHY, HEALTHY]);
        assert!(within(it.left_behind, 2_000) && within(it.disk_reported, 11_000), "{it:?}");
        assert_eq!(is_left_alone(&it), local_read == 0, "the disk alone causes no restart: {it:?}");
    }

    #[test]
    fn a_defragmenting_member_lives_and_votes(age in AGE, lasts in 1_000..7 * MINUTE) {
        let cluster = &mut Cluster::new(age);
        let [it, ..] = run(cluster, lasts, [Script { defragments: true, ..FROZEN }, HEALTHY, HEALTHY]);
        assert!(is_left_alone(&it) && it.not_voting.or(it.left_behind).is_none(), "{it:?}");
        assert!(recovers(cluster));
    }

    #[test]
    fn nothing_is_killed_when_everything_is_late(age in AGE, read in 300..8_000_u64, lag in 0..600_u64) {
        let cluster = &mut Cluster::new(age);
        let late = [Script { quorum_read: read, local_read: read / 20, lag, ..HEALTHY }; 3];
        assert!(run(cluster, 20_000, late).iter().all(is_left_alone));
        for it in run(cluster, 3 * MINUTE, late) {
            assert!(is_left_alone(&it) && (read > 4_500 || it.unready.is_none()), "{it:?}");
        }
    }
}
