//! Other numbers of wanted members: Pods beyond them are told to stop, leave by their own look, and are removed by the leader's.
//! A Pod that ends while nobody wants it may lose its claim. Refuses to decide for them: the crate does.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_planner::{
    Departure, Fellow, LastRestart, Leaving, LeavingView, MemberId, PeerAtDeparture, PeerIntent, Removal,
    SelfAtDeparture, Surplus, SurplusView, Vote, departure, leaving, removal,
};

use crate::etcd::{Change, Slot};
use crate::supervisor::name;
use crate::world::{Late, Supervisor, Volume, World};

impl World {
    /// Not before the cluster is founded: founders that are not wanted any more never come.
    pub(crate) fn scale(&mut self, wanted: usize) {
        if wanted == 0 || self.configuration().is_none() {
            return;
        }
        (self.wanted, self.paused) = (wanted, false);
        for slot in wanted..self.size {
            self.going[slot] = true;
            if !self.runs_or_returns(slot) {
                self.pod_ended(slot);
            }
        }
    }

    /// The set's size is 0, and is to be what it was before. Not while members leave: those that come back might be too few then.
    pub(crate) fn pause(&mut self) {
        let Some((_, applied)) = self.configuration() else { return };
        if applied.members.values().any(|member| member.slot >= self.wanted) {
            return;
        }
        self.paused = true;
        for slot in 0..self.wanted {
            self.going[slot] = true;
            if !self.runs_or_returns(slot) {
                self.pod_ended(slot);
            }
        }
    }

    /// The Pod is gone, and maybe its claim as well if nobody wants it. If somebody does, there is another one at once.
    /// Without a record nobody would know of claims that are left (see README.md), so none are.
    pub(crate) fn pod_ended(&mut self, slot: Slot) {
        self.crash_supervisor(slot);
        self.going[slot] = false;
        let is_kept = self.claims_kept && self.record.is_some();
        if slot >= self.wanted && !is_kept {
            self.volumes[slot] = Volume::default();
            self.etcds.data[slot] = None;
            self.lost[slot] = None;
        }
    }

    /// One act of a supervisor that was asked to stop.
    pub(crate) fn step_going(&mut self, slot: Slot, parts: usize, majority_stays: bool) {
        if !self.runs_or_returns(slot) {
            return self.lose(slot, majority_stays, Self::pod_ended);
        }
        if !self.etcds.runs(slot) {
            self.restart_is_now(slot, LastRestart::Over);
            if self.etcds.data[slot].is_some() {
                self.start_existing(slot);
            }
            return;
        }
        let decided = self.serves_somewhere();
        match if slot < self.wanted { self.may_depart(slot) } else { self.may_leave(slot) } {
            Leaving::Wait(_) => return self.beside_child(slot, parts),
            Leaving::Restart => {
                self.last_steps.push(format!("{}: restarts", name(slot)));
                self.etcds.kill(slot);
                self.supervisors[slot] = Some(Supervisor::default());
                self.restart_is_now(slot, LastRestart::UnderWay(Duration::ZERO));
                if decided && !self.serves_somewhere() {
                    self.violations.push(format!("{} restarted and cost the quorum", name(slot)));
                }
                return;
            }
            Leaving::Stop => {}
        }
        self.last_steps.push(format!("{}: stops", name(slot)));
        self.crash_supervisor(slot);
        // Of those that are wanted, all may be told to stop at once, and then none holds back for the others.
        if slot >= self.wanted && decided && !self.serves_somewhere() {
            self.violations.push(format!("{} stopped and cost the quorum", name(slot)));
        }
        self.pod_ended(slot);
    }

    fn serves_somewhere(&mut self) -> bool {
        (0..self.size).any(|slot| self.etcds.linearizable(slot).is_some())
    }

    fn answers(&mut self, from: Slot, slot: Slot) -> bool {
        self.etcds.reach(from, slot) && self.etcds.linearizable(slot).is_some()
    }

    fn may_leave(&mut self, slot: Slot) -> Leaving {
        let Some(id) = self.etcds.data[slot].as_ref().map(|data| data.id) else { return Leaving::Stop };
        let through = std::iter::once(slot).chain(0..self.wanted);
        let through: Vec<Slot> = through.filter(|peer| self.etcds.reach(slot, *peer)).collect();
        let Some((_, applied)) = through.into_iter().find_map(|peer| self.etcds.linearizable(peer)) else {
            return Leaving::Wait("a quorum".to_owned());
        };
        let vote = |learner| if learner { Vote::Learner } else { Vote::Voter };
        let (mut fellows, wanted) = (Vec::new(), self.wanted);
        for member in applied.members.values().filter(|it| it.slot >= wanted && it.slot != slot) {
            fellows.push(Fellow {
                name: name(member.slot),
                vote: vote(member.learner),
                is_higher: member.slot > slot,
                has_restarted: self.etcds.reach(slot, member.slot)
                    && self.restart(member.slot) == LastRestart::Over,
            });
        }
        let others: Vec<Slot> =
            applied.voters().filter(|(voter, _)| **voter != id).map(|(_, member)| member.slot).collect();
        let view = LeavingView {
            listed: applied.members.get(&id).map(|member| vote(member.learner)),
            restart: self.restart(slot),
            // No limit is ever reached here.
            held_for: Duration::ZERO,
            hold_limit: Duration::from_mins(1),
            fellows,
            voters: applied.voters().count(),
            others_serving: others.into_iter().filter(|other| self.answers(slot, *other)).count(),
        };
        leaving(&view)
    }

    fn restart(&self, slot: Slot) -> LastRestart {
        self.supervisors[slot].as_ref().map(|supervisor| supervisor.restart).unwrap_or_default()
    }

    fn restart_is_now(&mut self, slot: Slot, restart: LastRestart) {
        self.supervisors[slot].as_mut().unwrap().restart = restart;
    }

    pub(crate) fn runs_or_returns(&self, slot: Slot) -> bool {
        self.etcds.runs(slot) || matches!(self.restart(slot), LastRestart::UnderWay(_))
    }

    /// Told to stop while it was not wanted, and wanted again since.
    fn may_depart(&mut self, slot: Slot) -> Leaving {
        let voters =
            self.etcds.data[slot].as_ref().map_or(self.wanted, |data| data.applied().voters().count());
        let leads = self.etcds.leader(slot) == Some(slot);
        let own = SelfAtDeparture { serves: self.answers(slot, slot), leads, voters };
        let mut peers = Vec::new();
        for peer in (0..self.wanted).filter(|peer| *peer != slot) {
            let runs = self.etcds.runs(peer);
            let intent = match (self.etcds.reach(slot, peer), self.going[peer]) {
                (false, _) => PeerIntent::Unknown,
                (true, true) => PeerIntent::Leaves { runs },
                (true, false) => PeerIntent::Stays,
            };
            let mut peer = PeerAtDeparture { name: name(peer), serves: self.answers(slot, peer), intent };
            if self.paused {
                peer.goes_too();
            }
            peers.push(peer);
        }
        match departure(&name(slot), own, &peers) {
            Departure::Hold(why) => Leaving::Wait(why),
            Departure::Go | Departure::LetOthersGoFirst => Leaving::Stop,
        }
    }

    /// What the supervisor beside the leader does about members that nobody wants.
    pub(crate) fn remove_surplus(&mut self, leader: Slot, late: Option<Late>) {
        let is_late = late.is_some();
        let verdict = match late {
            Some(Late::Surplus(verdict)) => Some(verdict),
            _ => self.judge_surplus(leader),
        };
        let Some(verdict) = verdict else { return };
        self.last_steps.push(format!("{}: {verdict:?}", name(leader)));
        match verdict {
            Removal::Remove(id) => {
                let bad = self.bad_removal(leader, id.0);
                self.etcds.propose(leader, Change::Remove(id.0), u8::MAX);
                self.judge_removal(bad, id.0, is_late);
            }
            Removal::HandOver(heir) => {
                let heir =
                    self.configuration().and_then(|(_, applied)| applied.members.get(&heir.0).cloned());
                if let Some(member) = heir {
                    self.etcds.elect(member.slot);
                }
            }
            Removal::Wait(_) | Removal::Nobody => {}
        }
    }

    /// None: there is nothing to decide, or nothing can be known.
    pub(crate) fn judge_surplus(&mut self, leader: Slot) -> Option<Removal> {
        if !self.record_readable || self.paused {
            return None;
        }
        let (_, applied) = self.etcds.linearizable(leader)?;
        let mut surplus = Vec::new();
        let mut beyond: Vec<_> =
            applied.members.iter().filter(|(_, member)| member.slot >= self.wanted).collect();
        beyond.sort_by_key(|(_, member)| std::cmp::Reverse(member.slot));
        for (id, member) in beyond {
            let slot = member.slot;
            surplus.push(Surplus {
                id: MemberId(*id),
                name: name(slot),
                learner: member.learner,
                going: true,
                runs: slot == leader || (self.etcds.reach(leader, slot) && self.runs_or_returns(slot)),
            });
        }
        if surplus.is_empty() {
            return None;
        }
        let mut serving = BTreeSet::new();
        let mut heir = None;
        for (id, member) in applied.voters() {
            if self.answers(leader, member.slot) {
                serving.insert(MemberId(*id));
                heir = heir.or((member.slot < self.wanted).then_some(*id));
            }
        }
        let me = self.etcds.data[leader].as_ref().map(|data| MemberId(data.id))?;
        let voters = applied.voters().count();
        Some(removal(&SurplusView { surplus, me, voters, serving, heir: heir.map(MemberId) }))
    }
}
