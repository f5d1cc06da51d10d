//! Conditions that can postpone a planned startup step or shutdown. No I/O.

use std::time::Duration;

use crate::{Data, LocalState, PeerState, ShutdownDecision, Step, plan_shutdown};

/// How long a leader checks whether its followers are being stopped too, before it stops and
/// thereby transfers leadership to one of them.
const LEADER_RECHECK_PERIOD: Duration = Duration::from_millis(250);
/// How long a leader waits for its followers when all members stop. A leader that stops before them
/// spends 7 s trying to transfer its leadership. Followers without clients stop within 1 s.
const FOLLOWERS_FIRST_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether `step` must wait while the disk is full. `crashed` is whether etcd has crashed since it
/// last served.
///
/// An etcd that has data and has not crashed starts anyway, because it may run for a long time in the
/// space that it already has. The steps of a rejoin wait, so that a member does not change the member
/// list and then fail to start.
pub fn needs_disk_space(step: &Step, data: Data, crashed: bool) -> bool {
    match step {
        Step::StartNew | Step::StartExisting | Step::StartJoining(_) => crashed || data != Data::Present,
        // The leftovers of an earlier attempt may occupy the space. They are deleted under the lock.
        Step::TakeRejoinLock => data != Data::Leftovers,
        Step::RemoveSelf(_) | Step::AddSelfAsLearner => true,
        _ => false,
    }
}

/// The next step of a delayed shutdown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShutdownStep {
    /// Send SIGTERM to etcd.
    Stop,
    /// Observe the peers again, without reporting a delay.
    Recheck,
    /// Wait for the followers, which are stopping too.
    WaitForFollowers,
    /// Wait, because stopping would break the quorum. The text gives the details.
    WaitForQuorum(String),
}

/// Combines [`plan_shutdown`] with the time for which the shutdown has already been delayed.
pub fn plan_shutdown_step(
    me: &str,
    local: LocalState,
    peers: &[PeerState],
    delayed: Duration,
) -> ShutdownStep {
    match plan_shutdown(me, local, peers) {
        ShutdownDecision::Proceed if local.leads && !peers.is_empty() && delayed < LEADER_RECHECK_PERIOD => {
            ShutdownStep::Recheck
        }
        ShutdownDecision::WaitForFollowers if delayed < FOLLOWERS_FIRST_TIMEOUT => {
            ShutdownStep::WaitForFollowers
        }
        ShutdownDecision::Proceed | ShutdownDecision::WaitForFollowers => ShutdownStep::Stop,
        ShutdownDecision::Delay(detail) => ShutdownStep::WaitForQuorum(detail),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemberId, PeerIntent};

    #[test]
    fn full_disk_blocks_cluster_changes_but_not_a_start_on_existing_data() {
        for step in
            [Step::TakeRejoinLock, Step::RemoveSelf(MemberId(1)), Step::AddSelfAsLearner, Step::StartNew]
        {
            assert!(needs_disk_space(&step, Data::Empty, false), "{step:?}");
        }
        assert!(
            !needs_disk_space(&Step::TakeRejoinLock, Data::Leftovers, false),
            "they are deleted under the lock"
        );
        assert!(!needs_disk_space(&Step::StartExisting, Data::Present, false));
        assert!(needs_disk_space(&Step::StartExisting, Data::Present, true));
    }

    #[test]
    fn leader_waits_for_its_followers_only_briefly() {
        let step = |leads, intent, delayed| {
            let peers =
                ["etcd-1", "etcd-2"].map(|name| PeerState { name: name.into(), serves: true, intent });
            plan_shutdown_step("etcd-0", LocalState { serves: true, leads, voters: 3 }, &peers, delayed)
        };
        assert_eq!(step(false, PeerIntent::Stays, Duration::ZERO), ShutdownStep::Stop);
        assert_eq!(step(true, PeerIntent::Stays, Duration::ZERO), ShutdownStep::Recheck);
        assert_eq!(step(true, PeerIntent::Stays, LEADER_RECHECK_PERIOD), ShutdownStep::Stop);
        let stopping = PeerIntent::Leaves { runs: true };
        assert_eq!(step(true, stopping, LEADER_RECHECK_PERIOD), ShutdownStep::WaitForFollowers);
        assert_eq!(step(true, stopping, FOLLOWERS_FIRST_TIMEOUT), ShutdownStep::Stop);
    }
}
