//! Simulates scaling. Surplus Pods are deleted, their supervisors decide when to stop, and the
//! leader's supervisor removes them from the cluster. A deleted surplus Pod may lose its volume.

use std::collections::BTreeSet;

use etcd_planner::{
    Leaving, LeavingView, LocalState, MemberId, MemberRole, PeerIntent, PeerState, Removal, ShutdownDecision,
    SurplusMember, SurplusView, plan_leave, plan_removal, plan_shutdown,
};

use crate::etcd::{Change, Slot};
use crate::supervisor::name;
use crate::world::{Late, Volume, World};

impl World {
    /// Ignored before bootstrap, which would wait forever for initial members that were scaled
    /// away.
    pub(crate) fn scale(&mut self, desired: usize) {
        if desired == 0 || self.configuration().is_none() {
            return;
        }
        (self.desired, self.paused) = (desired, false);
        for slot in desired..self.size {
            self.terminating[slot] = true;
            if !self.etcds.runs(slot) {
                self.delete_pod(slot);
            }
        }
    }

    /// Scales to zero temporarily. Ignored during a scale-down, because too few members might
    /// return.
    pub(crate) fn pause(&mut self) {
        let Some((_, applied)) = self.configuration() else { return };
        if applied.members.values().any(|member| member.slot >= self.desired) {
            return;
        }
        self.paused = true;
        for slot in 0..self.desired {
            self.terminating[slot] = true;
            if !self.etcds.runs(slot) {
                self.delete_pod(slot);
            }
        }
    }

    /// Deletes the Pod. A desired member gets a new Pod immediately, and a surplus member may lose
    /// its volume. Without a record it always does, because kept volumes are a known gap (see
    /// README.md).
    pub(crate) fn delete_pod(&mut self, slot: Slot) {
        self.crash_supervisor(slot);
        self.terminating[slot] = false;
        let is_kept = self.claims_kept && self.record.is_some();
        if slot >= self.desired && !is_kept {
            self.volumes[slot] = Volume::default();
            self.etcds.data[slot] = None;
            self.lost[slot] = None;
        }
    }

    /// Runs one step of a supervisor whose Pod is terminating.
    pub(crate) fn step_terminating(&mut self, slot: Slot, parts: usize, majority_stays: bool) {
        if !self.etcds.runs(slot) {
            return self.lose(slot, majority_stays, Self::delete_pod);
        }
        let had_quorum = self.serves_somewhere();
        if !(if slot < self.desired { self.may_shut_down(slot) } else { self.may_leave(slot) }) {
            return self.step_running(slot, parts);
        }
        self.last_steps.push(format!("{}: stops", name(slot)));
        self.crash_supervisor(slot);
        // All desired members may be terminating at once. In that case none delays its shutdown.
        if slot >= self.desired && had_quorum && !self.serves_somewhere() {
            self.violations.push(format!("{} stopped and broke quorum", name(slot)));
        }
        self.delete_pod(slot);
    }

    fn serves_somewhere(&mut self) -> bool {
        (0..self.size).any(|slot| self.etcds.linearizable(slot).is_some())
    }

    fn answers(&mut self, from: Slot, slot: Slot) -> bool {
        self.etcds.reach(from, slot) && self.etcds.linearizable(slot).is_some()
    }

    fn may_leave(&mut self, slot: Slot) -> bool {
        let Some(id) = self.etcds.data[slot].as_ref().map(|data| data.id) else { return true };
        let through = std::iter::once(slot).chain(0..self.desired);
        let through: Vec<Slot> = through.filter(|peer| self.etcds.reach(slot, *peer)).collect();
        let Some((_, applied)) = through.into_iter().find_map(|peer| self.etcds.linearizable(peer)) else {
            return false;
        };
        let role = |learner| if learner { MemberRole::Learner } else { MemberRole::Voter };
        let others: Vec<Slot> =
            applied.voters().filter(|(voter, _)| **voter != id).map(|(_, member)| member.slot).collect();
        let view = LeavingView {
            listed: applied.members.get(&id).map(|member| role(member.learner)),
            higher: applied
                .members
                .values()
                .find(|member| member.slot > slot)
                .map(|member| name(member.slot)),
            voters: applied.voters().count(),
            others_serving: others.into_iter().filter(|other| self.answers(slot, *other)).count(),
            unresponsive_for: std::time::Duration::ZERO,
        };
        plan_leave(&view) == Leaving::Stop
    }

    /// Decides for a member whose Pod is being deleted although it is among the desired members.
    fn may_shut_down(&mut self, slot: Slot) -> bool {
        let voters =
            self.etcds.data[slot].as_ref().map_or(self.desired, |data| data.applied().voters().count());
        let leads = self.etcds.leader(slot) == Some(slot);
        let own = LocalState { serves: self.answers(slot, slot), leads, voters };
        let mut peers = Vec::new();
        for peer in (0..self.desired).filter(|peer| *peer != slot) {
            let runs = self.etcds.runs(peer);
            let intent = match (self.etcds.reach(slot, peer), self.terminating[peer]) {
                (false, _) => PeerIntent::Unknown,
                (true, true) => PeerIntent::Leaves { runs },
                (true, false) => PeerIntent::Stays,
            };
            let mut peer = PeerState { name: name(peer), serves: self.answers(slot, peer), intent };
            if self.paused {
                peer.assume_stopping();
            }
            peers.push(peer);
        }
        !matches!(plan_shutdown(&name(slot), own, &peers), ShutdownDecision::Delay(_))
    }

    /// Runs the scale-down logic of the leader's supervisor.
    pub(crate) fn remove_surplus(&mut self, leader: Slot, late: Option<Late>) {
        let is_late = late.is_some();
        let verdict = match late {
            Some(Late::Surplus(verdict)) => Some(verdict),
            _ => self.plan_surplus(leader),
        };
        let Some(verdict) = verdict else { return };
        self.last_steps.push(format!("{}: {verdict:?}", name(leader)));
        match verdict {
            Removal::Remove(id) => {
                let bad = self.bad_removal(leader, id.0);
                self.etcds.propose(leader, Change::Remove(id.0), u8::MAX);
                self.check_removal(bad, id.0, is_late);
            }
            Removal::TransferLeadership(successor) => {
                let successor =
                    self.configuration().and_then(|(_, applied)| applied.members.get(&successor.0).cloned());
                if let Some(member) = successor {
                    self.etcds.elect(member.slot);
                }
            }
            Removal::Wait(_) | Removal::Done => {}
        }
    }

    /// Returns `None` if there is no surplus member or the state cannot be read.
    pub(crate) fn plan_surplus(&mut self, leader: Slot) -> Option<Removal> {
        if !self.record_readable || self.paused {
            return None;
        }
        let (_, applied) = self.etcds.linearizable(leader)?;

        let mut surplus = Vec::new();
        let mut beyond: Vec<_> =
            applied.members.iter().filter(|(_, member)| member.slot >= self.desired).collect();
        beyond.sort_by_key(|(_, member)| std::cmp::Reverse(member.slot));
        for (id, member) in beyond {
            let slot = member.slot;
            surplus.push(SurplusMember {
                id: MemberId(*id),
                name: name(slot),
                learner: member.learner,
                terminating: true,
                runs_elsewhere: false,
                runs: slot == leader || (self.etcds.reach(leader, slot) && self.etcds.runs(slot)),
            });
        }
        if surplus.is_empty() {
            return None;
        }

        let mut serving = BTreeSet::new();
        let mut successor = None;
        for (id, member) in applied.voters() {
            if self.answers(leader, member.slot) {
                serving.insert(MemberId(*id));
                successor = successor.or((member.slot < self.desired).then_some(*id));
            }
        }

        let me = self.etcds.data[leader].as_ref().map(|data| MemberId(data.id))?;
        let voters = applied.voters().count();
        Some(plan_removal(&SurplusView {
            surplus,
            me,
            led_for: std::time::Duration::MAX,
            voters,
            serving,
            successor: successor.map(MemberId),
        }))
    }
}
