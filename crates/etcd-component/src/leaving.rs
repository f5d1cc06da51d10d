//! When a member that its StatefulSet does not want any more may stop: others may count on it until it is out of the cluster.
//! Refuses to remove anybody: the supervisor beside the leader does.

use std::time::Duration;

use etcd_membership::{
    EtcdError, Fellow, Leaving, LeavingView, ListedMember, MemberId, Standing, Vote, leaving,
};
use health_endpoints::StatusDocument;

use crate::beside::Member;
use crate::peers::{GOES_LAST_DETAIL, HAS_LED_DETAIL};
use crate::set_changes::is_wanted;

const CALL_LIMIT: Duration = Duration::from_secs(2);

impl Member {
    /// Whether this member, which is not wanted any more, may stop: the error is what it waits for.
    pub(crate) async fn may_leave(&self) -> Result<(), String> {
        let Some(view) = Box::pin(self.leaving_view()).await else {
            return Err("a quorum, without which its going could not be undone".to_owned());
        };
        match leaving(&view) {
            Leaving::Stop => Ok(()),
            Leaving::Wait(awaits) => Err(awaits),
            Leaving::GoLast(first) => {
                tracing::info!(
                    first,
                    "this member leaves last: the other one has clients, and can only stop before it"
                );
                self.board.detail(GOES_LAST_DETAIL, "true");
                Err(format!("{first} to leave the cluster first"))
            }
        }
    }

    async fn leaving_view(&self) -> Option<LeavingView> {
        let set = self.members.set()?;
        let me = self.members.me().wanted();
        let mine = self.seen.member.get();
        let is_me = |member: &ListedMember| mine.map_or(member.stands_for(&me), |mine| member.id == mine);
        let (members, leader) = match Box::pin(self.own_list()).await {
            Ok(known) => known,
            Err(error) if error.is_from_learner() => {
                return Some(LeavingView { listed: Some(Vote::Learner), ..LeavingView::default() });
            }
            // It may be removed already.
            Err(_own) => (self.peers.serving_client().await?.quorum(CALL_LIMIT).await.ok()?.members, None),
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
                standing: standing(told.as_ref(), leader == Some(member.id)),
            });
        }
        let voters = others().filter(|member| !member.learner);
        let voters = voters.filter_map(|member| set.behind(member)).map(|(_, known)| known).collect();
        Some(LeavingView {
            listed: listed.map(vote),
            own: standing(Some(&self.board.document()), listed.is_some_and(|me| leader == Some(me.id))),
            fellows,
            voters: members.iter().filter(|member| !member.learner).count(),
            // The last of all questions: this answer must be the youngest.
            others_serving: self.peers.serving_of(voters).await.len(),
        })
    }

    /// The members, and who leads.
    async fn own_list(&self) -> Result<(Vec<ListedMember>, Option<MemberId>), EtcdError> {
        let own = self.own.grpc().await?;
        Ok((own.quorum(CALL_LIMIT).await?.members, own.status(CALL_LIMIT).await?.leader))
    }
}

fn vote(member: &ListedMember) -> Vote {
    if member.learner { Vote::Learner } else { Vote::Voter }
}

fn standing(told: Option<&StatusDocument>, leads: bool) -> Standing {
    let tells = |detail| told.is_some_and(|document| document.details.contains_key(detail));
    Standing { leads, has_led: tells(HAS_LED_DETAIL), goes_last: tells(GOES_LAST_DETAIL) }
}
