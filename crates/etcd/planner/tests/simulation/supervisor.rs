//! Models a supervisor: it observes, lets the real planner decide, and executes the step in parts
//! that a crash can interrupt. It uses only information that a real supervisor could observe.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_planner::{
    ClusterId, ClusterView, Crashes, Data, DesiredMember, Identity, LearnerAction, ListedMember, LiveView,
    MemberId, Observation, PeerView, PeerVolume, QuarantineReason, Quorum, Record, RecordEntry, Step, Volume,
    next_step,
};

use crate::etcd::{self, Applied, Change, Process, Slot};
use crate::world::{self, Late, Supervisor, World};

pub(crate) fn name(slot: Slot) -> String {
    format!("etcd-{slot}")
}

fn url(slot: Slot) -> String {
    format!("https://etcd-{slot}:2380")
}

fn slot_of(url: &str) -> Slot {
    url.trim_start_matches("https://etcd-").trim_end_matches(":2380").parse().unwrap()
}

impl World {
    /// Starts the supervisor or runs its next step. At most `parts` parts of the step are executed.
    pub(crate) fn step(&mut self, slot: Slot, parts: usize, majority_stays: bool) {
        if self.terminating[slot] {
            self.step_terminating(slot, parts, majority_stays);
        } else if slot >= self.desired || self.paused {
            // The member has no Pod.
        } else if self.supervisors[slot].is_none() {
            self.supervisors[slot] = Some(Supervisor::default());
        } else if self.etcds.runs(slot) {
            self.step_running(slot, parts);
        } else {
            self.plan(slot, parts);
        }
    }

    /// The desired member count, as far as this member knows.
    fn known(&self, slot: Slot) -> Option<usize> {
        if self.record_readable {
            return Some(self.desired);
        }
        self.volumes[slot].known.filter(|_| self.etcds.data[slot].is_some())
    }

    /// Plans now and executes the plan at the next step, when the state and the lock may have
    /// changed.
    pub(crate) fn plan_ahead(&mut self, slot: Slot) {
        if self.terminating[slot] || slot >= self.desired || self.supervisors[slot].is_none() {
            return;
        }
        let late = if !self.etcds.runs(slot) {
            self.decide(slot).map(Late::OwnStep)
        } else if self.etcds.leader(slot) == Some(slot) {
            self.plan_surplus(slot).map(Late::Surplus)
        } else {
            None
        };
        if let Some(supervisor) = self.supervisors[slot].as_mut() {
            supervisor.late = late;
        }
    }

    fn plan(&mut self, slot: Slot, parts: usize) {
        let late = self.supervisors[slot].as_mut().and_then(|supervisor| supervisor.late.take());
        let (step, is_late) = match late {
            Some(Late::OwnStep(step)) => (Some(step), true),
            _ => (self.decide(slot), false),
        };
        let Some(step) = step else { return };
        let late = if is_late { ", late" } else { "" };
        self.last_steps.push(format!("{}{late}: {step:?}", name(slot)).chars().take(600).collect());
        self.act(slot, &step, parts, is_late);
    }

    fn decide(&mut self, slot: Slot) -> Option<Step> {
        self.known(slot)?;
        if self.record_readable {
            self.volumes[slot].known = Some(self.desired);
        }
        let mut observed = self.observe(slot);
        let read = self.record.as_ref().filter(|_| self.record_readable);
        let read = read.map(|record| (record.token, record.initial_members));
        if let Some(supervisor) = self.supervisors[slot].as_mut() {
            supervisor.read = read.or(supervisor.read);
        }
        let mut step = next_step(&observed);
        if step == Step::QueryPeers {
            observed.live = Some(self.ask_peers(slot));
            step = next_step(&observed);
            assert_ne!(step, Step::QueryPeers, "asking twice: {observed:?}");
        }
        let holder = self.configuration().and_then(|(_, applied)| applied.lock);
        if let Some(supervisor) = self.supervisors[slot].as_mut() {
            supervisor.held_lock = holder == Some(slot);
        }
        Some(step)
    }

    fn observe(&self, slot: Slot) -> Observation {
        let volume = &self.volumes[slot];
        let data = match (&self.etcds.data[slot], volume.directory, volume.leftovers) {
            (Some(_), _, _) => Data::Present,
            (None, false, _) => Data::NoDirectory,
            (None, true, true) => Data::Leftovers,
            (None, true, false) => Data::Empty,
        };

        let record = match (&self.record, self.record_readable) {
            (_, false) => Record::Unreadable("in the simulation".into()),
            (None, true) => Record::Absent,
            (Some(record), true) => Record::Present {
                initial_members: (0..record.initial_members).map(|slot| (name(slot), url(slot))).collect(),
                mine: record.entries.get(&slot).map(|(volume_id, started)| RecordEntry {
                    volume_id: volume_id.clone(),
                    started: *started,
                }),
                cluster: None,
                abandoned: record.abandoned.map(ClusterId).into_iter().collect(),
            },
        };

        Observation {
            me: name(slot),
            desired: (0..self.known(slot).unwrap_or_default())
                .map(|slot| DesiredMember {
                    name: name(slot),
                    peer_url: url(slot),
                    client_url: String::new(),
                })
                .collect(),
            volume: Volume {
                id: volume.id.clone(),
                data,
                identity: volume.identity.map(|(cluster, member)| Identity {
                    name: name(slot),
                    cluster: ClusterId(cluster),
                    member: MemberId(member),
                }),
                full: false,
            },
            record,
            live: None,
            has_duplicate: false,
            rejoin_lock: self.supervisors[slot]
                .as_ref()
                .and_then(|supervisor| supervisor.lock_in)
                .map(ClusterId),
            crashes: Crashes {
                count: volume.crashes,
                since_last: if self.retry_due { Duration::from_secs(3600) } else { Duration::ZERO },
                data_was_quarantined: volume.quarantined,
                last_exit: if self.is_corrupt(slot) { "walpb: crc mismatch" } else { "signal 9" }.to_owned(),
            },
        }
    }

    fn ask_peers(&mut self, me: Slot) -> LiveView {
        let mut quorum = None;
        let mut peers = Vec::new();
        for peer in self.others(me) {
            let reached = self.etcds.reach(me, peer);
            if reached && quorum.is_none() {
                quorum = self.etcds.linearizable(peer).map(|(cluster, applied)| answer(cluster, &applied));
            }
            let report = match (reached && self.supervisors[peer].is_some(), &self.etcds.data[peer]) {
                (false, _) => PeerVolume::Unresponsive,
                (true, None) => PeerVolume::Empty,
                (true, Some(_)) => PeerVolume::Data,
            };
            peers.push(PeerView { name: name(peer), etcd_answers: reached && self.etcds.runs(peer), report });
        }
        LiveView { quorum, peers }
    }

    fn act(&mut self, slot: Slot, step: &Step, parts: usize, is_late: bool) {
        match step {
            Step::Wait { .. } | Step::WaitForDuplicate => {}
            Step::QueryPeers | Step::Fail { .. } => self.violations.push(format!("{}: {step:?}", name(slot))),
            Step::PrepareVolume => {
                if parts >= 1 {
                    self.volumes[slot].id = None;
                }
                if parts >= 2 {
                    self.volumes[slot].identity = None;
                    self.volumes[slot].directory = true;
                }
                if parts >= 3 {
                    self.write_volume_id(slot);
                }
            }
            Step::WriteVolumeId => self.write_volume_id(slot),
            Step::CreateRecord => {
                let token = self.fresh();
                let (initial_members, entries) = (self.desired, [].into());
                self.record.get_or_insert(world::Record { token, initial_members, entries, abandoned: None });
            }
            Step::RewriteRecord => self.rewrite_record(slot),
            Step::WriteRecordEntry => {
                let id = self.volumes[slot].id.clone();
                if let Some(record) = self.record.as_mut() {
                    record.entries.entry(slot).or_insert((id, false));
                }
            }
            Step::ClearLeftovers => self.volumes[slot].leftovers = false,
            Step::QuarantineData(reason) => {
                self.etcds.data[slot] = None;
                self.volumes[slot].directory = false;
                if parts >= 2 {
                    self.volumes[slot].crashes = 0;
                    self.volumes[slot].quarantined |= *reason == QuarantineReason::Corrupt;
                }
            }
            Step::TakeRejoinLock => {
                let taken_in = self.through_others(slot, &Change::Lock(slot));
                if let Some(supervisor) = self.supervisors[slot].as_mut().filter(|_| taken_in.is_some()) {
                    (supervisor.lock_in, supervisor.release_pending) = (taken_in, false);
                }
            }
            Step::ReleaseRejoinLock => {
                self.through_others(slot, &Change::Unlock(slot));
                if let Some(supervisor) = self.supervisors[slot].as_mut() {
                    supervisor.lock_in = None;
                }
            }
            Step::RemoveSelf(id) => self.remove_me(slot, id.0, is_late),
            Step::AddSelfAsLearner => {
                let id = self.etcds.fresh_id();
                self.must_hold_lock(slot);
                if let Some(cluster) = self.through_others(slot, &Change::AddLearner(id, slot))
                    && parts >= 2
                {
                    self.volumes[slot].identity = Some((cluster, id));
                }
            }
            Step::StartNew => self.start_new(slot, parts),
            Step::StartExisting => self.start_existing(slot),
            Step::StartJoining(members) => self.start_joining(slot, members, parts),
        }
    }

    fn write_volume_id(&mut self, slot: Slot) {
        let id = self.fresh();
        self.volumes[slot].id = Some(format!("volume-{id}"));
    }

    /// The peers that a member queries.
    fn others(&self, me: Slot) -> Vec<Slot> {
        let known = self.known(me).unwrap_or_default();
        (0..self.size)
            .filter(|peer| *peer != me && (*peer < known || self.record_readable && self.terminating[*peer]))
            .collect()
    }

    fn through_others(&mut self, slot: Slot, change: &Change) -> Option<u64> {
        for peer in self.others(slot) {
            if self.etcds.reach(slot, peer) && self.etcds.propose(peer, change.clone(), u8::MAX) {
                return self.etcds.data[peer].as_ref().map(|data| data.cluster);
            }
        }
        None
    }

    fn must_hold_lock(&mut self, slot: Slot) {
        if !self.supervisors[slot].as_ref().is_some_and(|supervisor| supervisor.held_lock) {
            self.violations.push(format!("{} changes members without the lock", name(slot)));
        }
    }

    fn remove_me(&mut self, slot: Slot, id: u64, is_late: bool) {
        self.must_hold_lock(slot);
        let Some((_, applied)) = self.configuration() else { return };
        if applied.members.get(&id).is_some_and(|member| member.slot != slot) {
            self.violations.push(format!("{} removes another member", name(slot)));
        }
        let bad = self.bad_removal(slot, id);
        self.through_others(slot, &Change::Remove(id));
        self.check_removal(bad, id, is_late);
    }

    /// A fresh decision must be safe. A delayed one only counts if etcd accepted it.
    pub(crate) fn check_removal(&mut self, bad: Option<String>, id: u64, is_late: bool) {
        let removed = self.configuration().is_some_and(|(_, applied)| applied.removed.contains(&id));
        if !is_late || removed {
            self.violations.extend(bad);
        }
    }

    /// Describes the violation if the removal would leave too few voters with data.
    pub(crate) fn bad_removal(&self, slot: Slot, id: u64) -> Option<String> {
        let (cluster, applied) = self.configuration()?;
        if !applied.members.contains_key(&id) {
            return None;
        }
        let learner = applied.members.get(&id).is_some_and(|member| member.learner);
        let able = applied
            .voters()
            .filter(|(voter, member)| {
                **voter != id
                    && self.etcds.data[member.slot]
                        .as_ref()
                        .is_some_and(|data| data.cluster == cluster && data.id == **voter && !data.corrupt)
            })
            .count();
        let voters = applied.voters().count();
        (!learner && (voters < 2 || able < etcd_planner::quorum::quorum(voters - 1)))
            .then(|| format!("{}: a removal that leaves {able} of {} voters", name(slot), voters - 1))
    }

    fn rewrite_record(&mut self, slot: Slot) {
        let token = self.fresh();
        let entries = (0..self.desired)
            .map(|entry| (entry, (if entry == slot { self.volumes[slot].id.clone() } else { None }, true)))
            .collect();
        self.record.get_or_insert(world::Record {
            token,
            initial_members: self.desired,
            entries,
            abandoned: None,
        });
    }

    fn start_new(&mut self, slot: Slot, parts: usize) {
        let read = self.supervisors[slot].as_ref().and_then(|supervisor| supervisor.read);
        let Some((token, count)) = read else { return };
        let id = Self::initial_member_id(token, slot);
        if parts == 1 {
            // Killed before the write-ahead log exists.
            self.volumes[slot].leftovers = true;
            return;
        }

        if self.participated.contains(&(slot, id)) {
            self.violations.push(format!("{} starts `new` after it took part and lost its log", name(slot)));
        }

        let bootstrapped = (0..self.size).any(|peer| {
            peer != slot
                && self.etcds.reach(slot, peer)
                && self.etcds.runs(peer)
                && self.etcds.data[peer]
                    .as_ref()
                    .is_some_and(|data| data.applied().members.get(&id).is_some_and(|member| member.started))
        });
        if bootstrapped {
            self.volumes[slot].leftovers = true;
            self.child_exited(slot);
            return;
        }

        if let Some(other) = self.etcds.data.iter().flatten().find(|data| data.cluster != token) {
            self.violations.push(format!(
                "{} bootstraps {token} while cluster {} exists",
                name(slot),
                other.cluster
            ));
        }

        let initial_members: Vec<(u64, Slot)> =
            (0..count).map(|initial| (Self::initial_member_id(token, initial), initial)).collect();
        self.etcds.data[slot] = Some(etcd::Data::bootstrapping(token, id, &initial_members));
        self.etcds.processes[slot] = Some(Process::default());
        self.participated.insert((slot, id));
    }

    fn is_corrupt(&self, slot: Slot) -> bool {
        self.etcds.data[slot].as_ref().is_some_and(|data| data.corrupt)
    }

    fn start_existing(&mut self, slot: Slot) {
        if self.is_corrupt(slot) {
            self.child_exited(slot);
        } else {
            self.etcds.processes[slot] = Some(Process::default());
        }
    }

    /// etcd fetches the member list from one peer and exits unless it matches. It finds its ID by
    /// peer URL.
    fn start_joining(&mut self, slot: Slot, members: &[(String, String)], parts: usize) {
        self.volumes[slot].identity = None;
        if parts == 1 {
            self.volumes[slot].leftovers = true;
            return;
        }

        let mut desired: Vec<Slot> = members.iter().map(|(_, url)| slot_of(url)).collect();
        desired.sort_unstable();
        let fitting = (0..self.size)
            .filter(|peer| self.etcds.reach(slot, *peer) && self.etcds.runs(*peer))
            .find_map(|peer| {
                let data = self.etcds.data[peer].as_ref()?;
                let applied = data.applied();
                let mut listed: Vec<Slot> = applied.members.values().map(|member| member.slot).collect();
                listed.sort_unstable();
                let mine = applied.members.iter().find(|(_, member)| member.slot == slot)?;
                (listed == desired).then_some((data.cluster, *mine.0))
            });

        if let Some((cluster, id)) = fitting {
            self.etcds.data[slot] = Some(etcd::Data::joining(cluster, id));
            self.etcds.processes[slot] = Some(Process::default());
            self.participated.insert((slot, id));
        } else {
            self.volumes[slot].leftovers = true;
            self.child_exited(slot);
        }
    }

    /// Runs one step while etcd is running: publish the member, update identity, record and lock,
    /// and on the leader, manage the other members.
    pub(crate) fn step_running(&mut self, slot: Slot, parts: usize) {
        let late = self.supervisors[slot].as_mut().and_then(|supervisor| supervisor.late.take());
        let Some((id, cluster)) = self.etcds.data[slot].as_ref().map(|data| (data.id, data.cluster)) else {
            return;
        };

        let knows_removed = (0..self.size).any(|peer| {
            self.etcds.reach(slot, peer)
                && self.etcds.runs(peer)
                && self.etcds.data[peer]
                    .as_ref()
                    .is_some_and(|data| data.cluster == cluster && data.applied().removed.contains(&id))
        });
        if knows_removed {
            self.child_exited(slot);
            return;
        }

        let Some(leader) = self.etcds.leader(slot) else { return };
        let Some(applied) = self.etcds.data[leader].as_ref().map(etcd::Data::applied) else { return };
        let Some(mine) = applied.members.get(&id).cloned() else { return };
        let volume_id = self.volumes[slot].id.clone();
        if !mine.started {
            self.etcds.propose(slot, Change::Publish(id), u8::MAX);
        } else if self.volumes[slot].identity != Some((cluster, id)) {
            self.volumes[slot].identity = Some((cluster, id));
        } else if !mine.learner && parts > 0 {
            self.volumes[slot].crashes = 0;
            self.volumes[slot].quarantined = false;
            let entry = (volume_id, true);
            match (&mut self.record, self.record_readable) {
                (Some(record), true) if record.entries.get(&slot) != Some(&entry) => {
                    record.entries.insert(slot, entry);
                    return;
                }
                (None, true) => {
                    self.rewrite_record(slot);
                    return;
                }
                _ => {}
            }

            let to_return =
                |supervisor: &Supervisor| supervisor.lock_in.is_some() || supervisor.release_pending;
            if self.supervisors[slot].as_ref().is_some_and(to_return) {
                let answered = self.etcds.propose(slot, Change::Unlock(slot), u8::MAX);
                if let Some(supervisor) = self.supervisors[slot].as_mut() {
                    (supervisor.lock_in, supervisor.release_pending) = (None, !answered);
                }
            }

            if leader == slot {
                self.remove_surplus(slot, late);
            }
            self.manage_learners(slot, leader == slot);
        }
    }

    /// Runs the learner monitor with the progress of the desired members.
    fn manage_learners(&mut self, slot: Slot, leads: bool) {
        let Some((cluster, applied)) = self.etcds.linearizable(slot) else { return };
        let progress = (0..self.desired)
            .filter(|peer| *peer != slot && self.etcds.reach(slot, *peer) && self.etcds.runs(*peer));
        let progress: BTreeMap<MemberId, u64> = progress
            .filter_map(|peer| self.etcds.data[peer].as_ref())
            .map(|data| (MemberId(data.id), data.commit as u64))
            .collect();

        let Some(me) = self.etcds.data[slot].as_ref().map(|data| MemberId(data.id)) else { return };
        let members = if leads { answer(cluster, &applied).members } else { Vec::new() };
        let (leader, received_bytes) = (leads.then_some(me), BTreeMap::new());
        let view = ClusterView {
            me,
            leader,
            members,
            foreign_learners: [].into(),
            applied: progress,
            received_bytes,
        };

        let now = self.now;
        let Some(supervisor) = self.supervisors[slot].as_mut() else { return };
        for action in supervisor.monitor.plan(&view, now) {
            match action {
                LearnerAction::Promote(learner) => {
                    self.etcds.propose(slot, Change::Promote(learner.0), u8::MAX)
                }
                LearnerAction::RemoveStalled(learner) => {
                    self.etcds.propose(slot, Change::Remove(learner.0), u8::MAX)
                }
            };
        }
    }
}

fn answer(cluster: u64, applied: &Applied) -> Quorum {
    let members = applied
        .members
        .iter()
        .map(|(id, member)| ListedMember {
            id: MemberId(*id),
            name: if member.named { name(member.slot) } else { String::new() },
            peer_urls: vec![url(member.slot)],
            client_urls: Vec::new(),
            started: member.started,
            learner: member.learner,
        })
        .collect();
    Quorum { cluster: ClusterId(cluster), members }
}
