//! The simulated world: volumes, supervisors, the cluster record, faults and invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_planner::quorum::{quorum, tolerated_losses};
use etcd_planner::{LEARNER_STALL_TIMEOUT, LearnerMonitor, Removal, Step};

use crate::etcd::{Applied, Change, Data, Etcds, Id, Slot};

/// The files on a volume, except etcd's data, which `Etcds` holds.
#[derive(Debug, Clone, Default)]
pub(crate) struct Volume {
    pub(crate) id: Option<String>,
    pub(crate) directory: bool,
    pub(crate) leftovers: bool,
    pub(crate) identity: Option<(u64, Id)>,
    pub(crate) crashes: u32,
    pub(crate) quarantined: bool,
    /// The last desired member count that the supervisor could read.
    pub(crate) known: Option<usize>,
}

/// A supervisor's in-memory state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Supervisor {
    /// The cluster in which it took the rejoin lock.
    pub(crate) lock_in: Option<u64>,
    /// Releasing the lock timed out. The supervisor treats the lock as lost and retries the
    /// release.
    pub(crate) release_pending: bool,
    /// A decision that has not been executed yet.
    pub(crate) late: Option<Late>,
    /// The token and initial member count of the last record read. Bootstrap uses these values even
    /// if the record has changed since.
    pub(crate) read: Option<(u64, usize)>,
    /// Whether the supervisor really held the lock at its last decision.
    pub(crate) held_lock: bool,
    /// The progress of learners. It is reset when etcd exits.
    pub(crate) monitor: LearnerMonitor,
}

#[derive(Debug, Clone)]
pub(crate) enum Late {
    OwnStep(Step),
    Surplus(Removal),
}

#[derive(Debug, Clone)]
pub(crate) struct Record {
    pub(crate) token: u64,
    /// The number of initial members. They occupy the first slots.
    pub(crate) initial_members: usize,
    pub(crate) entries: BTreeMap<Slot, (Option<String>, bool)>,
    /// The cluster that a recovery abandoned.
    pub(crate) abandoned: Option<u64>,
}

#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "facts that do not depend on each other")]
pub(crate) struct World {
    /// The maximum number of members.
    pub(crate) size: usize,
    /// The desired number of members. They occupy the first slots.
    pub(crate) desired: usize,
    /// Whether the cluster is temporarily scaled to zero.
    pub(crate) paused: bool,
    /// Whether each member's Pod is terminating.
    pub(crate) terminating: Vec<bool>,
    pub(crate) etcds: Etcds,
    pub(crate) volumes: Vec<Volume>,
    pub(crate) supervisors: Vec<Option<Supervisor>>,
    pub(crate) record: Option<Record>,
    /// Whether the management API is reachable. It holds the record and the desired member count.
    pub(crate) record_readable: bool,
    /// Whether surplus members keep their volumes, as in the chart, or an operator deletes them.
    pub(crate) claims_kept: bool,
    pub(crate) now: Duration,
    /// Whether the retry interval has passed since each member's last crash.
    pub(crate) retry_due: bool,
    /// Member IDs that have participated. They must never bootstrap again after losing their data.
    pub(crate) participated: BTreeSet<(Slot, Id)>,
    /// The last volume that each member lost.
    pub(crate) lost: Vec<Option<(Volume, Option<Data>)>>,
    pub(crate) acknowledged: Vec<u64>,
    pub(crate) violations: Vec<String>,
    pub(crate) last_steps: Vec<String>,
    next: u64,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Event {
    /// The supervisor or its etcd runs one step.
    Step(Slot),
    /// Like `Step`, but the supervisor crashes after this many parts of the step.
    HalfStep(Slot, usize),
    /// Like `Step`, but requests to etcd reach only some members and time out.
    TimedOut(Slot, u8),
    /// The supervisor plans now and executes the plan at its next step.
    PlanAhead(Slot),
    CrashSupervisor(Slot),
    CrashChild(Slot),
    LoseVolume(Slot),
    /// The last lost volume returns and replaces the current one.
    ReturnVolume(Slot),
    DeleteDirectory(Slot),
    /// Deletes the content of the data directory, but not the directory.
    DeleteContents(Slot),
    Corrupt(Slot),
    RemoveManually(Slot),
    Partition([u8; 5]),
    Heal,
    Elect(Slot),
    Write(Slot, u8),
    LockExpires,
    /// The lock expires although its holder is alive, because a renewal was late.
    LockIsLost,
    FiveMinutes,
    RecordReadable(bool),
    LoseRecord,
    RetryDue(bool),
    /// Sets the desired member count.
    Scale(usize),
    /// Scales to zero until the next `Scale`.
    Pause,
    ClaimsKept(bool),
    /// The grace period of a terminating Pod expires, and the Pod is killed.
    GraceEnds(Slot),
}

impl World {
    pub(crate) fn new(size: usize) -> Self {
        Self::scalable(size, size)
    }

    /// Creates a world with `size` slots, of which `desired` are in use at first.
    pub(crate) fn scalable(size: usize, desired: usize) -> Self {
        Self {
            size,
            desired,
            paused: false,
            terminating: vec![false; size],
            lost: vec![None; size],
            etcds: Etcds::new(size),
            volumes: vec![Volume::default(); size],
            supervisors: vec![None; size],
            record: None,
            record_readable: true,
            claims_kept: true,
            now: Duration::ZERO,
            retry_due: false,
            participated: BTreeSet::new(),
            acknowledged: Vec::new(),
            violations: Vec::new(),
            last_steps: Vec::new(),
            next: 0,
        }
    }

    pub(crate) fn fresh(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// Like etcd, derives the ID from the member and the token.
    pub(crate) fn initial_member_id(token: u64, slot: Slot) -> Id {
        token * 100 + slot as u64 + 1
    }

    pub(crate) fn apply(&mut self, event: Event, majority_stays: bool) {
        match event {
            Event::Step(slot) => self.step(slot % self.size, usize::MAX, majority_stays),
            Event::HalfStep(slot, parts) => {
                self.step(slot % self.size, parts, majority_stays);
                self.end(slot % self.size, majority_stays, Self::crash_supervisor);
            }
            Event::TimedOut(slot, reached) => {
                self.etcds.timed_out = Some(reached);
                self.step(slot % self.size, usize::MAX, majority_stays);
                self.etcds.timed_out = None;
            }
            Event::PlanAhead(slot) => self.plan_ahead(slot % self.size),
            Event::CrashSupervisor(slot) => {
                self.end(slot % self.size, majority_stays, Self::crash_supervisor);
            }
            Event::CrashChild(slot) => self.end(slot % self.size, majority_stays, Self::child_exited),
            Event::LoseVolume(slot) => self.hit(slot % self.size, majority_stays, Self::lose_volume),
            Event::ReturnVolume(slot) => self.hit(slot % self.size, majority_stays, Self::return_volume),
            Event::DeleteDirectory(slot) => {
                self.hit(slot % self.size, majority_stays, Self::delete_directory);
            }
            Event::DeleteContents(slot) => self.hit(slot % self.size, majority_stays, Self::delete_contents),
            Event::Corrupt(slot) => self.hit(slot % self.size, majority_stays, |world, slot| {
                if let Some(data) = world.etcds.data[slot].as_mut() {
                    data.corrupt = true;
                    world.child_exited(slot);
                }
            }),
            Event::RemoveManually(slot) => self.remove_manually(slot % self.size, majority_stays),
            Event::Partition(groups) => {
                self.etcds.partition = groups[..self.size].iter().map(|group| group % 3).collect();
            }
            Event::Heal => self.etcds.partition = vec![0; self.size],
            Event::Elect(slot) => self.etcds.elect(slot % self.size),
            Event::Write(slot, to) => drop(self.write(slot % self.size, to)),
            Event::LockExpires => self.lock_expires(false),
            Event::LockIsLost => self.lock_expires(true),
            Event::FiveMinutes => self.now += LEARNER_STALL_TIMEOUT,
            Event::RecordReadable(readable) => self.record_readable = readable,
            Event::LoseRecord => self.lose_record(majority_stays),
            Event::RetryDue(over) => self.retry_due = over,
            Event::Scale(desired) => self.lose(desired.min(self.size), majority_stays, Self::scale),
            Event::Pause => self.pause(),
            Event::ClaimsKept(kept) => self.claims_kept = kept,
            Event::GraceEnds(slot) => self.lose(slot % self.size, majority_stays, |world, slot| {
                if world.terminating[slot] {
                    world.delete_pod(slot);
                }
            }),
        }

        if let Some(violation) = self.etcds.violation.take() {
            self.violations.push(violation);
        }
    }

    pub(crate) fn write(&mut self, slot: Slot, to: u8) -> bool {
        let value = self.fresh();
        let acknowledged = self.etcds.propose(slot, Change::Write(value), to);
        if acknowledged {
            self.acknowledged.push(value);
        }
        acknowledged
    }

    /// Applies a crash. A terminating Pod is not restarted.
    fn end(&mut self, slot: Slot, majority_stays: bool, end: impl Fn(&mut Self, Slot)) {
        if self.terminating[slot] {
            self.lose(slot, majority_stays, Self::delete_pod);
        } else {
            end(self, slot);
        }
    }

    /// Applies a volume fault. A terminating Pod is gone once its etcd has exited.
    fn hit(&mut self, slot: Slot, majority_stays: bool, fault: impl Fn(&mut Self, Slot)) {
        self.lose(slot, majority_stays, |world, slot| {
            fault(world, slot);
            if world.terminating[slot] && !world.etcds.runs(slot) {
                world.delete_pod(slot);
            }
        });
    }

    pub(crate) fn crash_supervisor(&mut self, slot: Slot) {
        self.supervisors[slot] = None;
        self.etcds.kill(slot);
    }

    /// etcd crashed. A running supervisor counts the crash.
    pub(crate) fn child_exited(&mut self, slot: Slot) {
        self.etcds.kill(slot);
        if let Some(supervisor) = self.supervisors[slot].as_mut() {
            self.volumes[slot].crashes += 1;
            (supervisor.late, supervisor.monitor) = (None, LearnerMonitor::default());
        }
    }

    /// Applies a fault that may destroy data. With `majority_stays`, skips it if it destroys a
    /// majority.
    pub(crate) fn lose(&mut self, slot: Slot, majority_stays: bool, loss: impl Fn(&mut Self, Slot)) {
        let mut after = self.clone();
        loss(&mut after, slot);
        if !majority_stays || after.majority_is_intact() {
            *self = after;
        }
    }

    pub(crate) fn lose_volume(&mut self, slot: Slot) {
        self.crash_supervisor(slot);
        let (volume, data) = (std::mem::take(&mut self.volumes[slot]), self.etcds.data[slot].take());
        if data.is_some() {
            self.lost[slot] = Some((volume, data));
        }
    }

    /// Ignores a volume of an earlier cluster that no member can know about. That is a foreign
    /// volume.
    fn return_volume(&mut self, slot: Slot) {
        let token = self.record.as_ref().map(|record| record.token);
        let decided = self.bootstrap_is_planned();
        let here: BTreeSet<u64> = self.etcds.data.iter().flatten().map(|data| data.cluster).collect();
        let is_known = |(_, data): &mut (Volume, Option<Data>)| {
            let cluster = data.as_ref().map(|data| data.cluster);
            if here.is_empty() {
                token.is_none() && !decided || token == cluster
            } else {
                here.iter().eq(&cluster)
            }
        };
        if let Some((volume, data)) = self.lost[slot].take_if(is_known) {
            self.lose_volume(slot);
            (self.volumes[slot], self.etcds.data[slot]) = (volume, data);
        }
    }

    /// Also stops etcd, which would otherwise keep running on the deleted files.
    fn delete_directory(&mut self, slot: Slot) {
        if self.volumes[slot].directory {
            self.child_exited(slot);
            self.volumes[slot].directory = false;
            self.volumes[slot].leftovers = false;
            self.etcds.data[slot] = None;
        }
    }

    /// Applies only after the record says that the member has served. Before that, this fault is a
    /// known gap (see README.md).
    fn delete_contents(&mut self, slot: Slot) {
        let recorded = self
            .record
            .as_ref()
            .and_then(|record| record.entries.get(&slot))
            .is_some_and(|(_, started)| *started);
        if recorded {
            self.child_exited(slot);
            self.volumes[slot].leftovers = false;
            self.etcds.data[slot] = None;
        }
    }

    /// The latest committed membership of the only cluster that still has data.
    pub(crate) fn configuration(&self) -> Option<(u64, Applied)> {
        let alive = |cluster: &u64| self.etcds.data.iter().flatten().any(|data| data.cluster == *cluster);
        let (cluster, entries) = self.etcds.committed.iter().find(|(cluster, _)| alive(cluster))?;
        Some((*cluster, crate::etcd::applied(entries)))
    }

    /// Whether at most a minority has lost its data, so that the cluster must be able to recover.
    pub(crate) fn majority_is_intact(&self) -> bool {
        let initial_members = self.record.as_ref().map_or(self.desired, |record| record.initial_members);
        let impaired = (0..initial_members).filter(|slot| !self.is_intact(*slot)).count();
        let Some((cluster, applied)) = self.configuration() else {
            return impaired <= tolerated_losses(initial_members);
        };
        let able = |(id, member): &(&Id, &crate::etcd::Listed)| {
            self.has_pod(member.slot)
                && (self.holds(member.slot, cluster, **id) || self.can_still_bootstrap(member.slot, **id))
        };
        applied.voters().filter(able).count() >= quorum(applied.voters().count())
    }

    /// Whether a Pod can run the member. A terminating Pod can until its etcd exits.
    fn has_pod(&self, slot: Slot) -> bool {
        slot < self.desired || self.terminating[slot] && self.etcds.runs(slot)
    }

    fn holds(&self, slot: Slot, cluster: u64, id: Id) -> bool {
        self.etcds.data[slot].as_ref().is_some_and(|data| {
            data.cluster == cluster && data.id == id && !data.corrupt && !data.entries.is_empty()
        })
    }

    fn can_still_bootstrap(&self, slot: Slot, id: Id) -> bool {
        let volume = &self.volumes[slot];
        let untouched = slot < self.desired && !self.participated.contains(&(slot, id));
        // A re-created record has a new token, so an unstarted member can no longer bootstrap.
        let is_initial_member = |record: &Record| {
            slot < record.initial_members && id == Self::initial_member_id(record.token, slot)
        };
        let entry_fits = self.record.as_ref().filter(|record| is_initial_member(record)).is_some_and(
            |record| match record.entries.get(&slot) {
                None => true,
                Some((entry, started)) => *entry == volume.id && volume.directory && !started,
            },
        );
        untouched && entry_fits
    }

    fn is_intact(&self, slot: Slot) -> bool {
        let data_is_good = self.etcds.data[slot].as_ref().is_some_and(|data| {
            let voter = match self.configuration() {
                Some((cluster, applied)) => {
                    cluster == data.cluster
                        && applied.members.get(&data.id).is_some_and(|member| !member.learner)
                }
                None => true,
            };
            voter && !data.corrupt
        });
        let Some(record) = &self.record else { return true };
        data_is_good
            || (self.etcds.data[slot].is_none()
                && self.can_still_bootstrap(slot, Self::initial_member_id(record.token, slot)))
    }

    fn remove_manually(&mut self, slot: Slot, majority_stays: bool) {
        let mut after = self.clone();
        let Some((_, applied)) = after.configuration() else { return };
        let Some(id) = applied.members.iter().find(|(_, member)| member.slot == slot).map(|(id, _)| *id)
        else {
            return;
        };
        let done = (0..self.size)
            .filter(|through| *through != slot)
            .any(|through| after.etcds.propose(through, Change::Remove(id), u8::MAX));
        // The planner is not expected to repair a manual removal that is left half done.
        if done && (!majority_stays || after.majority_is_intact()) {
            *self = after;
        }
    }

    /// Expires the lock's lease. A live holder knows that it lost the lock, because its timer
    /// starts before etcd's does.
    pub(crate) fn lock_expires(&mut self, despite_live_holder: bool) {
        for slot in 0..self.size {
            let Some((cluster, applied)) = self.etcds.linearizable(slot) else { continue };
            let Some(holder) = applied.lock else { return };
            let kept = self.supervisors[holder]
                .as_ref()
                .is_some_and(|supervisor| supervisor.lock_in == Some(cluster));
            if !kept || despite_live_holder {
                if let Some(supervisor) = self.supervisors[holder].as_mut() {
                    supervisor.lock_in = None;
                }
                self.etcds.propose(slot, Change::Unlock(holder), u8::MAX);
            }
            return;
        }
    }

    /// Recovery is only guaranteed once all members have started. If the record is lost during
    /// bootstrap, the members can only wait.
    fn lose_record(&mut self, majority_stays: bool) {
        let all_started = self.record.as_ref().is_some_and(|record| {
            (0..self.desired).all(|slot| record.entries.get(&slot).is_some_and(|(_, started)| *started))
        });
        let any_data = self.etcds.data.iter().any(Option::is_some);
        // Only the record shows that surplus members, or their lost volumes, have data.
        let others_have_data = self.etcds.data[self.desired..].iter().any(Option::is_some)
            || self.lost[self.desired..].iter().any(Option::is_some);
        if !others_have_data && !self.bootstrap_is_planned() && (!majority_stays && any_data || all_started) {
            self.record = None;
        }
    }

    /// Whether a supervisor has decided to create the record but has not done so yet. It would miss
    /// any change in this window, which is a known gap (see README.md).
    fn bootstrap_is_planned(&self) -> bool {
        let bootstraps =
            |supervisor: &Supervisor| matches!(supervisor.late, Some(Late::OwnStep(Step::CreateRecord)));
        self.supervisors.iter().flatten().any(bootstraps)
    }

    /// Whether exactly the desired members are started voters and a write succeeds.
    pub(crate) fn is_healthy(&mut self) -> bool {
        let Some((cluster, applied)) = self.configuration() else { return false };
        let healthy = (0..self.desired).all(|slot| {
            self.etcds.runs(slot)
                && applied.members.iter().any(|(id, member)| {
                    member.slot == slot && !member.learner && member.started && self.holds(slot, cluster, *id)
                })
        });
        healthy && applied.members.len() == self.desired && self.write(0, u8::MAX)
    }

    /// Returns the acknowledged writes that no cluster has committed.
    pub(crate) fn missing_writes(&self) -> Vec<u64> {
        let kept: BTreeSet<u64> = self
            .etcds
            .committed
            .values()
            .flatten()
            .filter_map(|entry| if let Change::Write(value) = entry.change { Some(value) } else { None })
            .collect();
        self.acknowledged.iter().copied().filter(|value| !kept.contains(value)).collect()
    }
}
