//! Decides when a member's volume counts as lost with its node
//! (`docs/design/management-cluster.md#lost-volumes`). No I/O.
//!
//! A namespace cannot read Nodes. The evidence is what Kubernetes writes into the member's Pod, and a
//! message that this module does not know leads to no action.

use std::time::Duration;

use base_names::scheduler::{VOLUME_CONFLICT, waits_for_cordoned_node};

use crate::quorum::may_delete_copy;

/// Where a member's Pod is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement<'a> {
    /// The Pod is bound to a node, which may be dead.
    Scheduled,
    /// Kubernetes is deleting the Pod because its Node no longer exists.
    NodeDeleted,
    /// The scheduler has found no node. Holds its message.
    Unschedulable(&'a str),
    /// The Pod is missing, is new, or cannot be read.
    Unknown,
}

/// What to do with a member's volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeVerdict {
    /// The volume is not why the member is down.
    Keep,
    /// A node is cordoned, and nothing suggests that the volume's node is gone.
    Cordoned,
    /// The Pod cannot reach its volume, but the Node may only be full or restarting.
    Unproven,
    /// No node can reach the volume, but the volume may be intact in a zone that has no node for now.
    AwaitOperator,
    /// The Node is gone, but the timeout has not passed or the other members have no quorum.
    Wait,
    /// Delete the claim, so that the member joins again with a new volume.
    Replace,
}

/// When a volume that no node can reach is replaced.
#[derive(Debug, Clone, Copy)]
pub struct VolumePolicy {
    /// How long the Pod waits first. Zero never replaces a volume.
    pub timeout: Duration,
    /// Whether the members must be in different zones. The scheduler reports a zone without nodes like a
    /// deleted Node, and a new volume would stay in the zone of another member.
    pub requires_zones: bool,
}

/// The evidence about one member. Times are measured from any fixed point.
#[derive(Debug, Clone, Copy, Default)]
pub struct VolumeEvidence {
    /// Whether the Pod's Node was deleted, and the member has not been scheduled since.
    node_was_deleted: bool,
    has_conflict: bool,
    /// Whether the scheduler's message suggests that the volume's node is only cordoned.
    may_be_cordoned: bool,
    /// Since when the evidence has shown, without interruption, that no node can reach the volume.
    lost_since: Option<Duration>,
}

impl VolumeEvidence {
    /// Takes the next state of the member's Pod.
    pub fn observe(&mut self, placement: Placement<'_>, now: Duration) {
        match placement {
            Placement::Scheduled => self.node_was_deleted = false,
            Placement::NodeDeleted => self.node_was_deleted = true,
            Placement::Unschedulable(_) | Placement::Unknown => {}
        }

        // Only the scheduler's message shows a conflict, so every other state ends it.
        let Placement::Unschedulable(message) = placement else {
            *self = Self { node_was_deleted: self.node_was_deleted, ..Self::default() };
            return;
        };
        self.has_conflict = message.contains(VOLUME_CONFLICT);
        self.may_be_cordoned = waits_for_cordoned_node(message);

        let is_lost = self.has_conflict && (self.node_was_deleted || all_nodes_conflict(message));
        if !is_lost {
            self.lost_since = None;
        } else if self.lost_since.is_none() {
            self.lost_since = Some(now);
        }
    }

    /// Returns whether the volume keeps the Pod off at least one node.
    pub fn has_conflict(&self) -> bool {
        self.has_conflict
    }

    /// Decides what to do with the volume. `serving` counts the other voters that answer a
    /// linearizable read.
    pub fn verdict(
        &self,
        serving: usize,
        voters: usize,
        policy: VolumePolicy,
        now: Duration,
    ) -> VolumeVerdict {
        if !self.has_conflict {
            return VolumeVerdict::Keep;
        }
        let Some(lost_since) = self.lost_since else {
            return if self.may_be_cordoned { VolumeVerdict::Cordoned } else { VolumeVerdict::Unproven };
        };
        if policy.timeout.is_zero() || policy.requires_zones {
            return VolumeVerdict::AwaitOperator;
        }

        let has_waited = now.saturating_sub(lost_since) >= policy.timeout;
        if has_waited && may_delete_copy(serving, voters) {
            VolumeVerdict::Replace
        } else {
            VolumeVerdict::Wait
        }
    }
}

/// Whether the scheduler's message rejects every node for a volume conflict. The scheduler stops at
/// a node's first failed filter. So any other reason may be the volume's node.
fn all_nodes_conflict(message: &str) -> bool {
    let parts = message.strip_prefix("0/").and_then(|rest| rest.split_once(" nodes are available: "));
    parts.is_some_and(|(nodes, reasons)| reasons.starts_with(&format!("{nodes} {VOLUME_CONFLICT}.")))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Placement::{NodeDeleted, Scheduled, Unknown, Unschedulable};
    use super::VolumeVerdict::{AwaitOperator, Cordoned, Keep, Replace, Unproven, Wait};
    use super::*;

    const NO_NODE: Placement<'_> = Unschedulable(
        "0/2 nodes are available: 2 node(s) didn't match PersistentVolume's node affinity. preemption: 0/2",
    );
    const TAINTED: Placement<'_> = Unschedulable(
        "0/3 nodes are available: 1 node(s) had untolerated taint(s), 2 node(s) didn't match \
         PersistentVolume's node affinity.",
    );
    const FULL: Placement<'_> = Unschedulable("0/2 nodes are available: 2 Insufficient cpu.");

    const POLICY: VolumePolicy = VolumePolicy { timeout: Duration::from_mins(2), requires_zones: false };

    fn verdict(history: &[Placement<'_>], serving: usize, voters: usize) -> VolumeVerdict {
        verdict_with(POLICY, history, serving, voters)
    }

    /// Each state lasts for a minute.
    fn verdict_with(
        policy: VolumePolicy,
        history: &[Placement<'_>],
        serving: usize,
        voters: usize,
    ) -> VolumeVerdict {
        let (mut evidence, mut now) = (VolumeEvidence::default(), Duration::ZERO);
        for placement in history {
            evidence.observe(*placement, now);
            now += Duration::from_mins(1);
        }
        evidence.verdict(serving, voters, policy, now)
    }

    fn histories(of: &'static [Placement<'static>]) -> impl Strategy<Value = Vec<Placement<'static>>> {
        prop::collection::vec(prop::sample::select(of), 0..10)
    }

    #[test]
    fn either_evidence_suffices_after_the_timeout() {
        assert_eq!(verdict(&[NO_NODE, NO_NODE], 2, 3), Replace);
        assert_eq!(verdict(&[NodeDeleted, Unknown, TAINTED, TAINTED], 2, 3), Replace);
        assert_eq!(verdict(&[NO_NODE, Unknown, NO_NODE], 2, 3), Wait);
        assert_eq!(verdict(&[TAINTED, TAINTED], 2, 3), Unproven);
        assert_eq!(verdict(&[NodeDeleted, FULL, FULL], 2, 3), Keep);
    }

    #[test]
    fn a_cordoned_node_is_no_loss_and_hides_none() {
        let drained = Unschedulable(
            "0/3 nodes are available: 1 node(s) were unschedulable, 2 node(s) didn't match PersistentVolume's \
             node affinity.",
        );
        assert_eq!(verdict(&[drained, drained], 2, 3), Cordoned);
        assert_eq!(verdict(&[NodeDeleted, drained, drained], 2, 3), Replace);
    }

    proptest! {
        #[test]
        fn a_volume_stays_if_zones_are_required_or_the_timeout_is_zero(
            history in histories(&[NodeDeleted, NO_NODE, TAINTED, Unknown]),
        ) {
            let history = [history, vec![NO_NODE; 3]].concat();
            for policy in [VolumePolicy { requires_zones: true, ..POLICY }, VolumePolicy { timeout: Duration::ZERO, ..POLICY }] {
                prop_assert_eq!(verdict_with(policy, &history, 2, 3), AwaitOperator);
            }
        }

        #[test]
        fn a_volume_stays_while_its_node_exists(
            before in histories(&[NodeDeleted, NO_NODE]), since in histories(&[Scheduled, Unknown, TAINTED, FULL]),
        ) {
            prop_assert_ne!(verdict(&[before, vec![Scheduled], since].concat(), 2, 3), Replace);
        }

        #[test]
        fn a_volume_stays_without_a_quorum(history in histories(&[NodeDeleted, NO_NODE, TAINTED]), voters in 1..6_usize) {
            prop_assert_ne!(verdict(&history, voters / 2, voters), Replace);
        }
    }
}
