//! Simulates a full cluster whose members are missing, wait to join, or take time to restart.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::PeerIntent;
use crate::quorum::has_quorum;

const OLD: u64 = 100;

#[derive(Debug, Default)]
struct Member {
    planner: QuotaPlanner,
    quota: u64,
    /// The second from which etcd runs.
    runs_from: u64,
    restarts: u32,
}

fn peer(serves: bool) -> PeerState {
    PeerState { name: String::new(), serves, intent: PeerIntent::Stays }
}

proptest! {
    #![proptest_config(crate::proptest_config::config(512))]

    #[test]
    fn each_running_member_restarts_once_and_keeps_the_quorum_if_that_is_possible(
        (voters, missing, joining) in (1..=5_usize)
            .prop_flat_map(|voters| (Just(voters), 0..=tolerated_losses(voters), 0..=5 - voters)),
        // For each member, when it polls and how many seconds it needs to restart.
        timings in vec((0..5_u64, 1..15_u64), 5),
    ) {
        let running = voters - missing;
        let member = |number| {
            Member { quota: OLD, runs_from: if number < running { 0 } else { u64::MAX }, ..Member::default() }
        };
        let mut members: Vec<_> = (0..voters + joining).map(member).collect();

        for now in 0..130 {
            for (me, (phase, restart_time)) in timings.iter().enumerate().take(running) {
                let mut peers: Vec<_> = members.iter().map(|it| peer(it.runs_from <= now)).collect();
                let serves = has_quorum(peers.iter().filter(|it| it.serves).count(), voters);
                prop_assert!(serves || !has_quorum(running - 1, voters), "needless loss of quorum");

                // Only a quorum can confirm the alarm.
                if !peers.remove(me).serves || !serves || now % 5 != *phase {
                    continue;
                }

                let (member, local) = (&mut members[me], LocalState { serves, leads: me == 0, voters });
                let view = QuotaView { running: member.quota, desired: 2 * OLD, data_deleted: false, local, peers };
                if member.planner.plan(&view, Duration::from_secs(now)).is_some() {
                    (member.quota, member.runs_from) = (view.desired, now + restart_time);
                    member.restarts += 1;
                }
            }
        }

        prop_assert!(members[..running].iter().all(|it| it.restarts == 1), "{members:?}");
    }

    #[test]
    fn only_a_higher_quota_on_existing_files_restarts_and_only_a_lasting_absence_costs_the_quorum(
        history in vec((OLD - 1..OLD + 9, prop::bool::weighted(0.1), prop::bool::weighted(0.2)), 0..40),
    ) {
        let (mut planner, mut blocked) = (QuotaPlanner::default(), 0);
        for (round, (desired, data_deleted, is_complete)) in (0..).zip(history) {
            let local = LocalState { serves: true, leads: false, voters: 3 };
            let view = QuotaView { running: OLD, desired, data_deleted, local, peers: vec![peer(true), peer(is_complete)] };
            let restart = planner.plan(&view, round * QUORUM_TIMEOUT / 3);
            let is_due = desired > OLD && !data_deleted;
            blocked = if is_due && !is_complete { blocked + 1 } else { 0 };
            prop_assert_eq!(restart == Some(QuotaRestart::Planned), is_due && is_complete);
            prop_assert_eq!(restart == Some(QuotaRestart::InterruptsQuorum), blocked > 3);
        }
    }
}

#[test]
fn a_higher_quota_waits_for_its_volume_and_a_valid_one_never_does() {
    let quota = |wanted: u64, total: u64, database: u64| {
        quota_for_volume(wanted << 20, total << 20, database << 20) >> 20
    };

    assert_eq!(quota(8192, 2048, 200), 1638);
    assert_eq!(quota(8192, 2048, 1630), 1793, "the database must still fit");
    assert_eq!(quota(8192, 32_000, 200), 8192);
    // These are the chart's largest quotas for claims of 500Mi, 1Gi and 10Gi, with XFS's log of 64 MiB.
    assert_eq!([quota(100, 436, 0), quota(624, 960, 0), quota(8192, 10_176, 0)], [100, 624, 8192]);
}
