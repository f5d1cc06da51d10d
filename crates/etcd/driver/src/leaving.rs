//! When a member that its StatefulSet does not want any more may stop: others may count on it until it is out of the cluster.
//! Refuses to remove anybody: the supervisor beside the leader does.

use std::time::Duration;

use etcd_planner::{EtcdError, Fellow, LastRestart, Leaving, LeavingView, ListedMember, Vote, leaving};
use supervisor_lifecycle::{ChildEnding, HoldEnding};
use tokio::time::Instant;

use crate::beside::Member;
use crate::peers::{RESTART_DETAIL, RESTART_IS_OVER, RESTART_IS_UNDER_WAY, restart_is};
use crate::set_changes::is_wanted;

const CALL_LIMIT: Duration = Duration::from_secs(2);

/// How far the [`LastRestart`] is; with the moment at which it began.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Restart {
    #[default]
    NotBegun,
    Ends(Instant),
    Starts(Instant),
    Over,
}

impl Member {
    /// Since when SIGTERM is held back; asked once for each child. That of a restart goes on with the hold of the one before.
    pub(crate) fn hold_begins(&self) -> Instant {
        if matches!(self.last_restart.get(), Restart::NotBegun) {
            self.held_since.set(Instant::now());
        }
        self.held_since.get()
    }

    /// Whether this member, which is not wanted any more, may be sent its SIGTERM: the error is what it waits for.
    pub(crate) async fn may_leave(
        &self,
        held_for: Duration,
        hold_limit: Duration,
    ) -> Result<HoldEnding, String> {
        let restart = match self.last_restart.get() {
            Restart::NotBegun => LastRestart::NotBegun,
            Restart::Starts(_) if self.seen.has_served() => {
                self.restart_is_now(Restart::Over);
                LastRestart::Over
            }
            Restart::Ends(began) | Restart::Starts(began) => LastRestart::UnderWay(began.elapsed()),
            Restart::Over => LastRestart::Over,
        };
        let Some(view) = Box::pin(self.leaving_view()).await else {
            return Err("a quorum, without which its going could not be undone".to_owned());
        };
        match leaving(&LeavingView { restart, held_for, hold_limit, ..view }) {
            Leaving::Wait(awaits) => Err(awaits),
            Leaving::Stop => {
                self.restart_is_now(Restart::NotBegun);
                Ok(HoldEnding::Terminate)
            }
            Leaving::Restart => {
                tracing::info!(
                    "this member leaves last, and is restarted before so that its clients go elsewhere"
                );
                self.restart_is_now(Restart::Ends(Instant::now()));
                Ok(HoldEnding::RestartFirst)
            }
        }
    }

    /// Whether an etcd that ended by itself comes back although its supervisor is told to stop. Nobody would start this member
    /// again, and of two voters that are left the other one could never remove it. One that was removed exits with 0.
    pub(crate) fn is_missed(&self, ending: ChildEnding) -> bool {
        let is_missed =
            self.seen.waits_to_leave.get() && self.seen.has_served() && ending != ChildEnding::Exited(0);
        if is_missed {
            tracing::warn!("etcd ended before this member had left the cluster, which may need it for that");
            self.restart_is_now(Restart::Ends(Instant::now()));
        }
        is_missed
    }

    /// Whether the child that is to be prepared is that of the restart; asked once for each.
    pub(crate) fn comes_back_to_leave(&self) -> bool {
        let Restart::Ends(began) = self.last_restart.get() else {
            self.restart_is_now(Restart::NotBegun);
            return false;
        };
        self.restart_is_now(Restart::Starts(began));
        true
    }

    fn restart_is_now(&self, restart: Restart) {
        self.last_restart.set(restart);
        let told = match restart {
            Restart::NotBegun => "",
            Restart::Ends(_) | Restart::Starts(_) => RESTART_IS_UNDER_WAY,
            Restart::Over => RESTART_IS_OVER,
        };
        self.board.detail(RESTART_DETAIL, told);
    }

    /// What others and its etcd have to say.
    async fn leaving_view(&self) -> Option<LeavingView> {
        let set = self.members.set()?;
        let me = self.members.me().wanted();
        let mine = self.seen.member.get();
        let is_me = |member: &ListedMember| mine.map_or(member.stands_for(&me), |mine| member.id == mine);
        let members = match Box::pin(self.own_list()).await {
            Ok(known) => known,
            Err(error) if error.is_from_learner() => {
                return Some(LeavingView { listed: Some(Vote::Learner), ..LeavingView::default() });
            }
            // It may be removed already.
            Err(_own) => self.peers.serving_client().await?.quorum(CALL_LIMIT).await.ok()?.members,
        };
        let listed = members.iter().find(|member| is_me(member));
        let my_ordinal = set.ordinal(&self.instance)?;
        let others = || members.iter().filter(|member| !is_me(member));
        let mut fellows = Vec::new();
        for member in others().filter(|member| !is_wanted(self, member)) {
            let Some((ordinal, known)) = set.behind(member) else { continue };
            let told = self.peers.document(&known).await;
            fellows.push(Fellow {
                name: known.name,
                vote: vote(member),
                is_higher: ordinal > my_ordinal,
                has_restarted: told.is_some_and(|told| restart_is(&told, RESTART_IS_OVER)),
            });
        }
        let voters = others().filter(|member| !member.learner);
        let voters = voters.filter_map(|member| set.behind(member)).map(|(_, known)| known).collect();
        Some(LeavingView {
            listed: listed.map(vote),
            fellows,
            voters: members.iter().filter(|member| !member.learner).count(),
            // The last of all questions: this answer must be the youngest.
            others_serving: self.peers.serving_of(voters).await.len(),
            ..LeavingView::default()
        })
    }

    async fn own_list(&self) -> Result<Vec<ListedMember>, EtcdError> {
        Ok(self.own.grpc().await?.quorum(CALL_LIMIT).await?.members)
    }
}

fn vote(member: &ListedMember) -> Vote {
    if member.learner { Vote::Learner } else { Vote::Voter }
}
