//! How an update is told: how far it is, who is next, and what is waited for. Stays the same while nothing changes, so that
//! a line in the log is a change. Refuses decisions.

use std::time::Duration;

use super::{RolloutMember, PodState, EvictionReason, RolloutView, EvictionTarget};
use crate::quorum::quorum;

pub(super) fn unseen() -> String {
    "waits for the StatefulSet's controller to see its latest settings".to_owned()
}

pub(super) fn waiting_for(view: &RolloutView, revision: &str, next: &str, waiting_for: &str) -> String {
    format!("{}; next {next}, waits for {waiting_for}", progress(view, revision))
}

pub(super) fn goes(view: &RolloutView, revision: &str, victim: &EvictionTarget, settle: Duration) -> String {
    let name = &victim.name;
    let seconds = settle.as_secs();
    let next = match victim.reason {
        EvictionReason::Unhealthy => {
            format!("next {name}, which does not serve; goes once that has been so for {seconds} s")
        }
        EvictionReason::OthersHealthy => format!("next {name}; goes once the others have served for {seconds} s"),
        EvictionReason::Leader => {
            format!("next {name}, the leader and the last; goes once the others have served for {seconds} s")
        }
        EvictionReason::OnlyMember => format!("next {name}, the only one: a gap until it is back"),
    };
    format!("{}; {next}", progress(view, revision))
}

pub(super) fn away(member: &RolloutMember) -> String {
    match member.pod {
        PodState::Terminating => format!("{} to end and come back", member.name),
        _ => format!("a Pod of {}", member.name),
    }
}

pub(super) fn unwell(member: &RolloutMember) -> String {
    let name = &member.name;
    match (member.votes, member.serves) {
        (_, false) => format!("{name} to serve"),
        (false, true) => format!("{name} to vote"),
        (true, true) => format!("the kubelet to call {name} ready"),
    }
}

pub(super) fn too_few(serving: usize, voters: usize) -> String {
    format!(
        "more members that serve: without it {serving} would, and {} of {voters} are needed",
        quorum(voters)
    )
}

fn progress(view: &RolloutView, revision: &str) -> String {
    let done = view.members.iter().filter(|member| member.is_of(revision)).count();
    format!("{done} of {} members at revision {revision}", view.members.len())
}
