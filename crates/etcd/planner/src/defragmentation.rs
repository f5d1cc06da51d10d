//! Decides which member to defragment next, and when. No I/O.
//!
//! Members are defragmented one at a time, the leader last, with a backoff for members that
//! fragment again quickly. Normally all members must be serving and no other change may be in
//! progress. After a NOSPACE alarm, a quorum is enough. A member is skipped if little space would
//! be reclaimed, or if its defragmentation could not finish.
//!
//! A large leader hands over first, which moves the API servers to another member.

mod obstacle;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base_names::timings::MIN_DEFRAGMENTATION_SETTLE_TIME;

use self::obstacle::Obstacle;
pub use self::obstacle::{Interruption, MemberCapacity};
use crate::MemberId;
use crate::quorum::has_quorum;

/// The stable period during a NOSPACE alarm, when members that do not serve are skipped. A former
/// leader may be defragmenting such a member: its request takes up to 5 s to arrive, and the
/// member's supervisor reports it up to 4 s later.
const NOSPACE_STABLE_PERIOD: Duration = Duration::from_secs(10);
/// How often the history is compacted during a NOSPACE alarm while objects are being deleted.
/// Deleting objects is then enough to free space.
pub(crate) const COMPACTION_INTERVAL: Duration = Duration::from_secs(10);
/// For this long after a compaction, reported database sizes may still predate it.
const STALE_SIZE_PERIOD: Duration = Duration::from_secs(4);
/// A file of at least this share of the quota is near the quota. etcd compares the quota with the
/// file size, including reclaimable space.
pub(crate) const NEAR_QUOTA_PERCENT: u64 = 80;
/// The reclaimable share of the file that triggers defragmentation near the quota.
pub(crate) const NEAR_QUOTA_FREE_PERCENT: u64 = 10;
/// A database of at least this share of the quota would soon raise NOSPACE again.
pub(crate) const STILL_FULL_PERCENT: u64 = 90;
/// From this much data in use, a leader hands over first. Its defragmentation would block clients for a
/// second.
const HAND_OVER_BYTES: u64 = 100 * MIB;
const MIB: u64 = 1024 * 1024;

/// Thresholds for automatic defragmentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefragmentationPolicy {
    /// The minimum reclaimable share of the file, in percent.
    pub free_percent: u8,
    /// The minimum reclaimable space, in bytes.
    pub free_bytes: u64,
    /// How long all members must be serving before each defragmentation.
    pub stable_period: Duration,
}

/// The database and disk sizes that the leader's supervisor observed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpaceView {
    /// The local member, which is the leader.
    pub me: MemberId,
    /// All listed members, including the local member.
    pub members: Vec<MemberSpace>,
    /// Whether a NOSPACE alarm is active, so that etcd rejects writes.
    pub writes_stopped: bool,
    /// etcd's revision. During a NOSPACE alarm, only deletions increase it.
    pub revision: i64,
    /// Another change or problem that blocks defragmentation. The text completes "waiting for ...".
    pub waiting_for: Option<String>,
}

/// A member and its database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberSpace {
    /// The member ID.
    pub id: MemberId,
    /// The member name.
    pub name: String,
    /// Whether the member is a started voter.
    pub votes: bool,
    /// Whether the member answers a linearizable read.
    pub serves: bool,
    /// Whether the member's supervisor reports a running defragmentation, including a manual one.
    pub defragmenting: bool,
    /// The database sizes, or `None` if the member did not respond.
    pub database: Option<DatabaseSpace>,
    /// The report of the member's supervisor, if there is one.
    pub capacity: Option<MemberCapacity>,
}

/// The sizes of a database file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DatabaseSpace {
    /// The file size.
    pub file_bytes: u64,
    /// The part of the file that is in use.
    pub used_bytes: u64,
    /// The file size at which etcd rejects writes.
    pub quota_bytes: Option<u64>,
}

/// The result of [`Defragmenter::plan`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DefragmentationPlan {
    /// A status line that names the next member and what it waits for. It only changes when the
    /// state does. `None` if no member needs defragmentation, and for a repeated compaction.
    pub status: Option<String>,
    /// The action to take now.
    pub action: DefragmentationAction,
}

/// An action of the leader's supervisor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefragmentationAction {
    /// Do nothing.
    Nothing,
    /// Compact the history up to the view's revision, then call [`Defragmenter::compacted`].
    Compact,
    /// Defragment this member, then call [`Defragmenter::finished`], [`Defragmenter::failed`] or
    /// [`Defragmenter::canceled`].
    Defragment(MemberId),
    /// Transfer the leadership, then call the same methods. The next leader defragments the local member.
    HandOver,
    /// Disarm the NOSPACE alarm, because no serving member is nearly full.
    Disarm,
}

/// Plans defragmentation and remembers when each member was last defragmented.
#[derive(Debug)]
pub struct Defragmenter {
    /// `None` disables defragmentation except during a NOSPACE alarm.
    policy: Option<DefragmentationPolicy>,
    stable: Option<StablePeriod>,
    /// The last compaction during the current NOSPACE alarm.
    compacted: Option<Compacted>,
    /// The members whose defragmentation has ended during the current NOSPACE alarm.
    tried: BTreeSet<MemberId>,
    running: Option<Run>,
    last: BTreeMap<MemberId, LastRun>,
    /// The size of the local member's file when it was last observed as a follower.
    own_file_bytes: u64,
}

/// An action that was planned and has not ended yet.
#[derive(Debug, Clone, Copy)]
struct Run {
    member: MemberId,
    reason: DefragmentationReason,
    /// Whether the run only transfers the leadership.
    hands_over: bool,
}

/// A period in which nothing blocked defragmentation and the same members were serving.
#[derive(Debug)]
struct StablePeriod {
    since: Duration,
    serving: BTreeSet<MemberId>,
}

/// A compaction of the history.
#[derive(Debug, Clone, Copy)]
struct Compacted {
    at: Duration,
    /// The revision of the last compaction that has succeeded, or 0 if all have failed.
    revision: i64,
}

/// A member's last defragmentation.
#[derive(Debug, Clone, Copy)]
struct LastRun {
    ended: Duration,
    /// The compacted revision at that time, if a NOSPACE alarm was active.
    compacted_revision: Option<i64>,
    /// How many earlier defragmentations followed each other closely.
    streak: u32,
    outcome: RunOutcome,
    /// Whether the run only transferred the leadership.
    handed_over: bool,
}

/// How a run has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RunOutcome {
    Succeeded,
    Failed,
}

impl Defragmenter {
    /// Creates a planner. Without a policy, it only acts during a NOSPACE alarm.
    pub fn new(policy: Option<DefragmentationPolicy>) -> Self {
        Self {
            policy,
            stable: None,
            compacted: None,
            tried: BTreeSet::new(),
            running: None,
            last: BTreeMap::new(),
            own_file_bytes: 0,
        }
    }

    /// Restarts the stable period. Call this whenever the local member is not the leader.
    pub fn reset(&mut self) {
        self.stable = None;
    }

    /// Records the file size of the local member `me` while it is a follower.
    ///
    /// A file shrinks only when it is defragmented. If this member becomes the leader, it thus backs
    /// off like its predecessor. Otherwise, a database that refills quickly would make one leader
    /// after another hand over.
    pub fn observe_follower(&mut self, me: MemberId, file_bytes: u64, now: Duration) {
        let has_shrunk = file_bytes < self.own_file_bytes;
        self.own_file_bytes = file_bytes;

        if has_shrunk {
            let run = LastRun {
                ended: now,
                compacted_revision: None,
                streak: 0,
                outcome: RunOutcome::Succeeded,
                handed_over: false,
            };
            self.last.insert(me, run);
        }
    }

    /// Whether a member with this database should report its [`MemberCapacity`].
    pub fn capacity_matters(&self, database: DatabaseSpace) -> bool {
        nospace_reason(database).is_some()
            || self.policy.is_some_and(|policy| policy_reason(policy, database).is_some())
    }

    /// Whether the backup must cancel and postpone its snapshots, because writes wait for a
    /// defragmentation. Repeated attempts on a database full of live data do not count, or a slow
    /// backup of that database would never finish.
    pub fn is_urgent(&self, view: &SpaceView, now: Duration) -> bool {
        if !view.writes_stopped {
            return false;
        }

        self.candidates(view).iter().any(|candidate| {
            let is_unobstructed = matches!(candidate.obstacle(), None | Some(Obstacle::Snapshot));
            let may_help = candidate.reason == DefragmentationReason::NoSpace
                || !self.tried.contains(&candidate.member.id);
            self.is_due(candidate, now) && is_unobstructed && may_help
        })
    }

    /// Describes an obstacle that will lead to a NOSPACE alarm unless an operator removes it.
    pub fn warning(&self, view: &SpaceView) -> Option<String> {
        for candidate in self.candidates(view) {
            if candidate.reason == DefragmentationReason::NearQuota
                && let Some(obstacle) = candidate.obstacle()
                && obstacle.needs_operator()
            {
                return Some(obstacle.status(&candidate.member.name));
            }
        }
        None
    }

    /// Whether any member is due. If not, the caller can skip collecting the rest of the view.
    pub fn is_needed(&self, view: &SpaceView, now: Duration) -> bool {
        view.writes_stopped || self.candidates(view).iter().any(|it| self.is_due(it, now))
    }

    /// Returns the action to take now. `now` is the time on any monotonic clock.
    pub fn plan(&mut self, view: &SpaceView, now: Duration) -> DefragmentationPlan {
        // Forget the runs of members that were removed.
        self.last.retain(|id, _| view.members.iter().any(|member| member.id == *id));

        // A member does not serve during its run, so only one runs at a time.
        if let Some(run) = self.running {
            let member = view.members.iter().find(|member| member.id == run.member);
            let name = member.map_or_else(|| run.member.to_string(), |member| member.name.clone());
            return self.reset_stable_period(Some(format!("{name} is being defragmented")));
        }

        if !view.writes_stopped {
            self.compacted = None;
            self.tried.clear();
        } else if self.must_compact(view, now) {
            // Report only the first compaction.
            let status = self.compacted.is_none().then(|| "the history is being compacted".to_owned());
            return DefragmentationPlan { status, action: DefragmentationAction::Compact };
        }

        let candidates = self.candidates(view);
        let plan = self.plan_next(view, &candidates, now);

        // If data fills the quota, the status says that first.
        match (quota_full_status(&candidates), &plan.status) {
            (Some(full), Some(status)) => {
                DefragmentationPlan { status: Some(format!("{full}; {status}")), action: plan.action }
            }
            _ => plan,
        }
    }

    /// Whether a NOSPACE alarm needs its first compaction, or another one after deletions.
    fn must_compact(&self, view: &SpaceView, now: Duration) -> bool {
        let Some(last) = self.compacted else { return true };
        last.revision < view.revision && now.saturating_sub(last.at) >= COMPACTION_INTERVAL
    }

    /// Chooses the next of the `candidates`, and starts its run unless something blocks it.
    fn plan_next(
        &mut self,
        view: &SpaceView,
        candidates: &[Candidate<'_>],
        now: Duration,
    ) -> DefragmentationPlan {
        let due: Vec<Candidate<'_>> = candidates.iter().copied().filter(|it| self.is_due(it, now)).collect();
        let next = choose_next(view, &due);

        let has_work = view.writes_stopped || !due.is_empty();
        if has_work && let Some(waiting_for) = blocker(view) {
            let status = match next.or(due.first().copied()) {
                Some(next) => format!("next: {}, waiting for {waiting_for}", next.member.name),
                None => format!("waiting for {waiting_for}"),
            };
            return self.reset_stable_period(Some(status));
        }

        // Nothing blocks, so every serving voter has reported its size. Without a candidate, none of them
        // is nearly full.
        if view.writes_stopped && candidates.is_empty() {
            self.tried.clear();
            return DefragmentationPlan { status: None, action: DefragmentationAction::Disarm };
        }

        let Some(next) = next else { return self.reset_stable_period(why_none_is_next(candidates, &due)) };

        let period = self.required_stable_period(view);
        let status = Some(next_status(view, next.member, period));
        let stable_for = self.observe_stability(view, now);
        if stable_for < period || self.sizes_are_stale(now) {
            return DefragmentationPlan { status, action: DefragmentationAction::Nothing };
        }

        let run = Run {
            member: next.member.id,
            reason: next.reason,
            hands_over: self.hands_over_first(view, candidates, next),
        };
        DefragmentationPlan { status, action: self.start(run) }
    }

    /// How long the same members must have been serving before a run.
    fn required_stable_period(&self, view: &SpaceView) -> Duration {
        if view.writes_stopped {
            return NOSPACE_STABLE_PERIOD;
        }
        self.policy.map_or(MIN_DEFRAGMENTATION_SETTLE_TIME, |policy| policy.stable_period)
    }

    /// Continues or restarts the stable period, and returns its length so far.
    fn observe_stability(&mut self, view: &SpaceView, now: Duration) -> Duration {
        let serving: BTreeSet<MemberId> = serving(view).collect();
        if let Some(stable) = &self.stable
            && stable.serving == serving
        {
            return now.saturating_sub(stable.since);
        }

        // Restart the period when the serving set changes: a former leader's request may be the
        // cause.
        self.stable = Some(StablePeriod { since: now, serving });
        Duration::ZERO
    }

    /// Whether the reported database sizes may predate the last compaction.
    fn sizes_are_stale(&self, now: Duration) -> bool {
        self.compacted.is_some_and(|last| now.saturating_sub(last.at) < STALE_SIZE_PERIOD)
    }

    /// Records `run` as running, and returns its action. The next run needs a new stable period.
    fn start(&mut self, run: Run) -> DefragmentationAction {
        self.stable = None;
        self.running = Some(run);

        if run.hands_over {
            DefragmentationAction::HandOver
        } else {
            DefragmentationAction::Defragment(run.member)
        }
    }

    /// Whether `next` is a large leader, and gives up its clients first. That does not help while writes are
    /// stopped anyway. After a failure, each next leader would fail the same way and hand over too.
    fn hands_over_first(&self, view: &SpaceView, candidates: &[Candidate<'_>], next: Candidate<'_>) -> bool {
        let is_large_leader = next.member.id == view.me && next.database.used_bytes >= HAND_OVER_BYTES;
        is_large_leader
            && !view.writes_stopped
            && view.members.len() > 1
            && !candidates.iter().any(|it| self.has_failed(it.member.id))
    }

    /// Whether the last run on `member` has failed.
    fn has_failed(&self, member: MemberId) -> bool {
        self.last.get(&member).is_some_and(|last| last.outcome == RunOutcome::Failed)
    }

    /// Records a compaction up to `revision`, or a failed one if `revision` is `None`.
    ///
    /// This does not restart the stable period. Expiring leases cause continuous deletions, so the
    /// period would never complete.
    pub fn compacted(&mut self, revision: Option<i64>, now: Duration) {
        let before = self.compacted.map(|it| it.revision);
        self.compacted = Some(Compacted { at: now, revision: revision.or(before).unwrap_or(0) });
    }

    /// Records that the planned defragmentation was not started.
    pub fn canceled(&mut self) {
        self.running = None;
    }

    /// Records that the running action has succeeded.
    pub fn finished(&mut self, now: Duration) {
        self.end_run(RunOutcome::Succeeded, now);
    }

    /// Records that the running action has failed.
    pub fn failed(&mut self, now: Duration) {
        self.end_run(RunOutcome::Failed, now);
    }

    fn end_run(&mut self, outcome: RunOutcome, now: Duration) {
        let Some(run) = self.running.take() else { return };
        let streak = self.streak(run, now);

        // A compaction is remembered only during a NOSPACE alarm.
        let compacted_revision = self.compacted.map(|it| it.revision);
        if compacted_revision.is_some() {
            self.tried.insert(run.member);
        }

        let last = LastRun { ended: now, compacted_revision, streak, outcome, handed_over: run.hands_over };
        self.last.insert(run.member, last);
    }

    /// Returns the [`LastRun::streak`] of a run that ends now.
    fn streak(&self, run: Run, now: Duration) -> u32 {
        let Some(last) = self.last.get(&run.member) else { return 0 };
        // The handover was only the first half of a run, so this is no repetition.
        if last.handed_over {
            return 0;
        }

        let follows_closely = now.saturating_sub(last.ended) < 2 * self.backoff(run.reason, last);
        if follows_closely { last.streak.saturating_add(1) } else { 0 }
    }

    /// Returns a plan without an action, and restarts the stable period.
    fn reset_stable_period(&mut self, status: Option<String>) -> DefragmentationPlan {
        self.stable = None;
        DefragmentationPlan { status, action: DefragmentationAction::Nothing }
    }

    /// The members that need defragmentation, whether or not they are due.
    fn candidates<'a>(&self, view: &'a SpaceView) -> Vec<Candidate<'a>> {
        let mut candidates = Vec::new();
        for member in &view.members {
            if let Some(database) = member.database
                && let Some(reason) = self.reason(view, member, database)
            {
                candidates.push(Candidate { member, database, reason });
            }
        }
        candidates
    }

    /// Why `member` needs defragmentation, if it does.
    fn reason(
        &self,
        view: &SpaceView,
        member: &MemberSpace,
        database: DatabaseSpace,
    ) -> Option<DefragmentationReason> {
        if view.writes_stopped {
            // Skip members that do not serve. They raise the alarm again when they return.
            return if member.is_serving_voter() { nospace_reason(database) } else { None };
        }

        // Defragmenting the only member blocks all clients, so do it only near the quota.
        let reason = policy_reason(self.policy?, database)?;
        if view.members.len() == 1 && reason != DefragmentationReason::NearQuota {
            return None;
        }
        Some(reason)
    }

    /// Whether the backoff after the candidate's last run has passed.
    fn is_due(&self, candidate: &Candidate<'_>, now: Duration) -> bool {
        let Some(last) = self.last.get(&candidate.member.id) else { return true };
        now.saturating_sub(last.ended) >= self.backoff(candidate.reason, last)
    }

    fn backoff(&self, reason: DefragmentationReason, last: &LastRun) -> Duration {
        backoff(reason, self.were_objects_deleted_since(last), last.streak)
    }

    /// Whether a compaction after `last` has reached a higher revision, which takes a deletion.
    fn were_objects_deleted_since(&self, last: &LastRun) -> bool {
        let Some(earlier_revision) = last.compacted_revision else { return false };
        self.compacted.is_some_and(|latest| earlier_revision < latest.revision)
    }
}

/// A member that needs defragmentation.
#[derive(Debug, Clone, Copy)]
struct Candidate<'a> {
    member: &'a MemberSpace,
    database: DatabaseSpace,
    reason: DefragmentationReason,
}

impl<'a> Candidate<'a> {
    fn obstacle(&self) -> Option<Obstacle> {
        Obstacle::find(self.member.capacity, self.database.used_bytes)
    }

    fn priority(&self, leader: MemberId) -> Priority<'a> {
        Priority {
            follows: self.member.id != leader,
            free_bytes: self.database.free_bytes(),
            name: Reverse(self.member.name.as_str()),
        }
    }
}

/// The candidate with the highest priority goes first. The fields are compared in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Priority<'a> {
    follows: bool,
    free_bytes: u64,
    name: Reverse<&'a str>,
}

/// Returns the member that goes next, among those that are `due` and have no obstacle.
fn choose_next<'a>(view: &SpaceView, due: &[Candidate<'a>]) -> Option<Candidate<'a>> {
    // Followers report their capacity a little later than the leader. Until then they have an
    // obstacle, and the leader would go first although it should go last.
    let leader_waits = !view.writes_stopped && due.iter().any(|it| it.member.capacity.is_none());

    due.iter()
        .copied()
        .filter(|candidate| candidate.obstacle().is_none())
        .filter(|candidate| !(leader_waits && candidate.member.id == view.me))
        .max_by_key(|candidate| candidate.priority(view.me))
}

/// Returns the status if no candidate can go next: an obstacle, or else the backoff.
fn why_none_is_next(candidates: &[Candidate<'_>], due: &[Candidate<'_>]) -> Option<String> {
    if candidates.is_empty() {
        return None;
    }

    for candidate in due {
        if let Some(obstacle) = candidate.obstacle() {
            return Some(obstacle.status(&candidate.member.name));
        }
    }

    let names: Vec<&str> = candidates.iter().map(|it| it.member.name.as_str()).collect();
    Some(format!("backing off after a recent defragmentation of {}", names.join(", ")))
}

/// Returns the status while `next` waits for the stable `period`.
fn next_status(view: &SpaceView, next: &MemberSpace, period: Duration) -> String {
    format!(
        "next: {}{}, after {} members have been serving for {}s",
        next.name,
        if next.id == view.me { " (leader, last)" } else { "" },
        if view.writes_stopped { "the same" } else { "all" },
        period.as_secs(),
    )
}

/// Returns what defragmentation has to wait for.
///
/// A member answers no clients while it is defragmented, so normally all members must be serving.
fn blocker(view: &SpaceView) -> Option<String> {
    if let Some(waiting_for) = &view.waiting_for {
        return Some(waiting_for.clone());
    }
    if view.writes_stopped {
        return nospace_blocker(view);
    }

    let unhealthy = view.members.iter().find(|member| !member.is_serving_voter())?;
    Some(if unhealthy.votes {
        format!("{} to serve", unhealthy.name)
    } else {
        format!("{} to vote", unhealthy.name)
    })
}

/// During a NOSPACE alarm, a quorum is enough if no other defragmentation is running: writes fail
/// anyway, and the member keeps voting.
fn nospace_blocker(view: &SpaceView) -> Option<String> {
    if let Some(defragmenting) = view.members.iter().find(|member| member.defragmenting) {
        return Some(format!("{} to be defragmented", defragmenting.name));
    }

    // A member that has not reported its size may be full.
    if let Some(member) = view.members.iter().find(|it| it.is_serving_voter() && it.database.is_none()) {
        return Some(format!("{} to report its database size", member.name));
    }

    let voters = view.members.iter().filter(|member| member.votes).count();
    if !has_quorum(serving(view).count(), voters) {
        return Some("a quorum to serve".to_owned());
    }
    None
}

fn serving(view: &SpaceView) -> impl Iterator<Item = MemberId> + use<'_> {
    view.members.iter().filter(|member| member.is_serving_voter()).map(|member| member.id)
}

impl MemberSpace {
    fn is_serving_voter(&self) -> bool {
        self.votes && self.serves
    }
}

impl DatabaseSpace {
    /// The bytes that defragmentation would reclaim.
    pub fn free_bytes(&self) -> u64 {
        self.file_bytes.saturating_sub(self.used_bytes)
    }
}

/// Returns a status for the members whose live data fills the quota, if there are any.
fn quota_full_status(candidates: &[Candidate<'_>]) -> Option<String> {
    let full: Vec<_> = candidates.iter().filter(|it| it.reason == DefragmentationReason::QuotaFull).collect();
    let quota = full.first()?.database.quota_bytes? / MIB;
    let names = full.iter().map(|it| it.member.name.as_str()).collect::<Vec<_>>().join(", ");
    Some(format!("live data fills the {quota} MiB quota on {names}"))
}

/// Why a member needs defragmentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DefragmentationReason {
    /// Much of the file is reclaimable.
    Fragmented,
    /// The file is near the quota, and some of it is reclaimable.
    NearQuota,
    /// NOSPACE is active, and the data in use is well below the quota.
    NoSpace,
    /// NOSPACE is active, and the data in use nearly fills the quota. etcd counts whole pages, so
    /// repacking them can still help after scattered deletions.
    QuotaFull,
}

/// Applies the policy while no alarm is active.
fn policy_reason(policy: DefragmentationPolicy, database: DatabaseSpace) -> Option<DefragmentationReason> {
    let free = database.free_bytes();
    let file = database.file_bytes;
    if free == 0 {
        return None;
    }

    let is_near_quota = database.quota_bytes.is_some_and(|quota| reaches(file, quota, NEAR_QUOTA_PERCENT));
    if is_near_quota && reaches(free, file, NEAR_QUOTA_FREE_PERCENT) {
        return Some(DefragmentationReason::NearQuota);
    }

    let is_fragmented = reaches(free, file, policy.free_percent.into()) && free >= policy.free_bytes;
    is_fragmented.then_some(DefragmentationReason::Fragmented)
}

/// Why a database needs defragmentation during a NOSPACE alarm. `None` if its file is well below the
/// quota, or the quota is unknown.
fn nospace_reason(database: DatabaseSpace) -> Option<DefragmentationReason> {
    let full = |bytes| database.quota_bytes.is_some_and(|quota| reaches(bytes, quota, STILL_FULL_PERCENT));
    match (full(database.file_bytes), full(database.used_bytes)) {
        (false, _) => None,
        (true, false) => Some(DefragmentationReason::NoSpace),
        (true, true) => Some(DefragmentationReason::QuotaFull),
    }
}

/// Returns the time before a member may be defragmented again. It doubles with each closely spaced
/// repetition. `deleted` says whether objects were deleted since the last defragmentation.
fn backoff(reason: DefragmentationReason, deleted: bool, streak: u32) -> Duration {
    const MINUTE: u64 = 60;
    let (first, longest) = match reason {
        DefragmentationReason::Fragmented => (60 * MINUTE, 24 * 60 * MINUTE),
        // The gain may be larger than reported: etcd counts freed pages only after two more
        // commits, and the alarm blocks writes.
        DefragmentationReason::QuotaFull if deleted => (MINUTE, 10 * MINUTE),
        DefragmentationReason::NearQuota | DefragmentationReason::QuotaFull => (10 * MINUTE, 60 * MINUTE),
        // The last attempt failed, or the file has filled up again.
        DefragmentationReason::NoSpace => (MINUTE, MINUTE),
    };

    let doubled = first.saturating_mul(1_u64.checked_shl(streak).unwrap_or(u64::MAX));
    Duration::from_secs(doubled.min(longest))
}

/// Whether `bytes` is at least `percent` percent of `of`.
fn reaches(bytes: u64, of: u64, percent: u64) -> bool {
    u128::from(bytes) * 100 >= u128::from(of) * u128::from(percent)
}

#[cfg(test)]
mod tests;
