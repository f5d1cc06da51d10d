//! Which member's database file is rewritten next, and when: one at a time, the leader last, and not again and again where
//! the space is taken again at once; by need while all members serve and nothing else goes on, and once writes have stopped for
//! want of space while a quorum serves. Pure: the view and the time are arguments. Refuses to rewrite what gains little, and
//! where the disk could not hold both files.

mod need;
mod wording;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::MemberId;
use crate::quorum::has_quorum;

pub use need::{NEAR_QUOTA_FREE_PERCENT, NEAR_QUOTA_PERCENT, DefragmentationReason, STILL_FULL_PERCENT};
use need::{by_need, for_writes, pause};

/// Half of the file is free: etcd's own alert `etcdDatabaseHighFragmentationRatio` (contrib/mixin of etcd) asks people to
/// defragment then; `OpenShift`'s cluster-etcd-operator does it at 45 %.
pub const DEFAULT_MIN_FREE_PERCENT: u8 = 50;
/// Smaller gains are not worth a member's pause; both of the above have a floor of 100 MiB, too.
pub const DEFAULT_MIN_FREE_BYTES: u64 = 100 * MIB;
/// So long all members must have served, before the first and between two. A member's clients wait while it is rewritten;
/// cluster-etcd-operator leaves 36 s between two.
pub const DEFAULT_STABLE_PERIOD: Duration = Duration::from_secs(30);
/// Beside the new file a disk must have room for the next segment of etcd's log (64 MB), or etcd dies of it.
pub const DISK_RESERVE: u64 = 100 * MIB;
/// The shortest calm. A supervisor whose member lost its leadership may still have an order under way, behind two looks at its
/// member of 2 s each; the next leader's supervisor begins to count only when it leads, so it never gives one beside it.
pub const MIN_STABLE_PERIOD: Duration = Duration::from_secs(6);
/// The calm once writes have stopped. Members that do not serve are passed over then, and one of them may be about to be rewritten
/// for the leader before: by an order that is under way for up to 5 s, status by its own supervisor up to 4 s later.
const WRITES_CALM: Duration = Duration::from_secs(10);
/// While writes are stopped and objects are deleted the history is compacted so often: deleting then gives space back by that alone.
pub const COMPACTION_INTERVAL: Duration = Duration::from_secs(10);
/// So long after a compaction what members say of their databases is not believed yet: they were asked before it.
const COMPACTED_IS_SEEN: Duration = Duration::from_secs(4);
const MIB: u64 = 1024 * 1024;

/// What is worth it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefragmentationPolicy {
    /// At least this share of a file must be free, in percent.
    pub free_percent: u8,
    /// And at least so many bytes.
    pub free_bytes: u64,
    /// How long all members must have served before each.
    pub stable_period: Duration,
}

impl Default for DefragmentationPolicy {
    fn default() -> Self {
        Self { free_percent: DEFAULT_MIN_FREE_PERCENT, free_bytes: DEFAULT_MIN_FREE_BYTES, stable_period: DEFAULT_STABLE_PERIOD }
    }
}

/// What the leading member's supervisor sees in one look.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpaceView {
    /// The member beside me, which leads.
    pub me: MemberId,
    /// Every listed member, myself among them.
    pub members: Vec<MemberSpace>,
    /// Whether etcd takes no writes because a member ran out of its quota (NOSPACE).
    pub writes_stopped: bool,
    /// etcd's revision: while writes are stopped it moves with deletions alone.
    pub revision: i64,
    /// What else goes on or is amiss, as something to wait for.
    pub waiting_for: Option<String>,
}

/// A member and its database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberSpace {
    /// Its id.
    pub id: MemberId,
    /// Its name.
    pub name: String,
    /// Whether it is a started voter.
    pub votes: bool,
    /// Whether it answers a linearizable read.
    pub serves: bool,
    /// Whether its supervisor says that it rewrites its file now, whoever asked it to.
    pub defragmenting: bool,
    /// What it says of its database; none without an answer.
    pub database: Option<DatabaseSpace>,
    /// Bytes that its disk has free, as its supervisor says.
    pub disk_free_bytes: Option<u64>,
}

/// A database file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DatabaseSpace {
    /// Its size.
    pub file_bytes: u64,
    /// What of it is in use.
    pub used_bytes: u64,
    /// The size at which etcd takes no more writes.
    pub quota_bytes: Option<u64>,
}

/// What to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DefragmentationPlan {
    /// Who needs it, and what is waited for; none when nobody does. Beside [`DefragmentationAction::Compact`], none when that is no news.
    pub status: Option<String>,
    /// What is to be done now.
    pub action: DefragmentationAction,
}

/// What is to be done now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefragmentationAction {
    /// Nothing.
    Nothing,
    /// Compact the history up to the view's revision. [`Defragmenter::compacted`] must follow.
    Compact,
    /// Rewrite this member's file. [`Defragmenter::finished`] or [`Defragmenter::canceled`] must follow.
    Defragment(MemberId),
    /// Let writes in again: no member that serves is nearly full any more.
    Disarm,
}

/// Remembers when each member was last done. [`Defragmenter::reset`] whenever the member beside does not lead.
#[derive(Debug)]
pub struct Defragmenter {
    /// None: only once writes have stopped.
    policy: Option<DefragmentationPolicy>,
    calm: Option<Calm>,
    /// The last for the space that is wanted now.
    compacted: Option<Compacted>,
    /// Who is being rewritten, and why.
    running: Option<(MemberId, DefragmentationReason)>,
    past: BTreeMap<MemberId, Past>,
}

/// A time in which nothing was in the way and the same members served.
#[derive(Debug)]
struct Calm {
    since: Duration,
    serving: BTreeSet<MemberId>,
}

/// A compaction of the history.
#[derive(Debug, Clone, Copy)]
struct Compacted {
    at: Duration,
    revision: i64,
}

/// The last time.
#[derive(Debug, Clone, Copy)]
struct Past {
    ended: Duration,
    /// Up to where the history was compacted then; none where that was of no matter.
    compacted: Option<i64>,
    /// How many before it followed each other soon.
    streak: u32,
}

impl Defragmenter {
    /// Nobody was done yet. Without a policy nobody is, before writes have stopped.
    #[must_use]
    pub fn new(policy: Option<DefragmentationPolicy>) -> Self {
        Self { policy, calm: None, compacted: None, running: None, past: BTreeMap::new() }
    }

    /// Somebody else decides. Whoever begins to lead again begins with calm.
    pub fn reset(&mut self) {
        self.calm = None;
    }

    /// Whether anybody of these needs it and may be done now, so that the rest is worth asking for.
    #[must_use]
    pub fn is_needed(&self, view: &SpaceView, now: Duration) -> bool {
        view.writes_stopped || self.needy(view).iter().any(|needy| self.is_due(needy, now))
    }

    /// What to do now; `now` is any clock that only goes forward.
    pub fn plan(&mut self, view: &SpaceView, now: Duration) -> DefragmentationPlan {
        self.past.retain(|id, _| view.members.iter().any(|member| member.id == *id));
        if let Some((running, _)) = self.running {
            return self.wait(Some(wording::running(view, running)));
        }
        if !view.writes_stopped {
            self.compacted = None;
        } else if self
            .compacted
            .is_none_or(|it| it.revision < view.revision && now.saturating_sub(it.at) >= COMPACTION_INTERVAL)
        {
            // Again and again is no news.
            let status = self.compacted.is_none().then(|| wording::COMPACTS.to_owned());
            return DefragmentationPlan { status, action: DefragmentationAction::Compact };
        }
        let needy = self.needy(view);
        let due: Vec<Needy<'_>> = needy.iter().copied().filter(|needy| self.is_due(needy, now)).collect();
        // Its followers first, the one that gains most before the others; then the leader itself.
        let next = due.iter().filter(|due| due.fits()).max_by_key(|due| {
            (due.member.id != view.me, due.database.free_bytes(), std::cmp::Reverse(&due.member.name))
        });
        let full = wording::full(needy.iter().filter(|needy| needy.need == DefragmentationReason::Objects));
        let status = |text: String| Some(full.iter().cloned().chain([text]).collect::<Vec<_>>().join("; "));
        let hindrance = hindrance(view).filter(|_| view.writes_stopped || !due.is_empty());
        if let Some(waiting_for) = hindrance {
            let name = next.or(due.first()).map(|needy| needy.member.name.as_str());
            return self.wait(status(wording::waiting_for(name, &waiting_for)));
        }
        let Some(next) = next else {
            if needy.is_empty() && view.writes_stopped {
                return DefragmentationPlan { status: None, action: DefragmentationAction::Disarm };
            }
            let names = needy.iter().map(|needy| needy.member.name.as_str());
            return self.wait(match due.first() {
                Some(due) => status(wording::no_room(due.member, due.database)),
                None if needy.is_empty() => None,
                None => status(wording::paused(names)),
            });
        };
        // A member that goes or comes begins it anew: one of another leader's orders may be behind it.
        let serving: BTreeSet<MemberId> = serving(view).collect();
        let calm = self.calm.take().filter(|calm| calm.serving == serving);
        let calm = calm.unwrap_or(Calm { since: now, serving });
        let desired =
            if view.writes_stopped { WRITES_CALM } else { self.policy.map_or(MIN_STABLE_PERIOD, |it| it.stable_period) };
        let text = wording::next(&next.member.name, next.member.id == view.me, desired, view.writes_stopped);
        let unseen = self.compacted.is_some_and(|it| now.saturating_sub(it.at) < COMPACTED_IS_SEEN);
        if now.saturating_sub(calm.since) < desired || unseen {
            self.calm = Some(calm);
            return DefragmentationPlan { status: status(text), action: DefragmentationAction::Nothing };
        }
        self.running = Some((next.member.id, next.need));
        DefragmentationPlan { status: status(text), action: DefragmentationAction::Defragment(next.member.id) }
    }

    /// The history was compacted up to this revision; none when it could not be. Calm stays: while objects are deleted without
    /// a pause, by leases that end, it would never come.
    pub fn compacted(&mut self, revision: Option<i64>, now: Duration) {
        let before = self.compacted.map(|it| it.revision);
        self.compacted = Some(Compacted { at: now, revision: revision.or(before).unwrap_or(0) });
    }

    /// The one that was to be done was not begun after all.
    pub fn canceled(&mut self) {
        self.running = None;
    }

    /// The one that was begun is over, whether it helped or failed.
    pub fn finished(&mut self, now: Duration) {
        let Some((member, need)) = self.running.take() else { return };
        let before = self.past.get(&member).copied();
        let soon = |past: &Past| now.saturating_sub(past.ended) < 2 * self.pause(need, past);
        let streak = before.filter(soon).map_or(0, |past| past.streak.saturating_add(1));
        let compacted = self.compacted.map(|it| it.revision);
        self.past.insert(member, Past { ended: now, compacted, streak });
    }

    fn wait(&mut self, status: Option<String>) -> DefragmentationPlan {
        self.calm = None;
        DefragmentationPlan { status, action: DefragmentationAction::Nothing }
    }

    fn needy<'a>(&self, view: &'a SpaceView) -> Vec<Needy<'a>> {
        let alone = view.members.len() == 1;
        let need = |member: &MemberSpace, database| {
            if view.writes_stopped {
                // Who does not serve holds up nobody: it raises the alarm again by itself once it is back.
                return for_writes(database).filter(|_| member.votes && member.serves);
            }
            // The only member's pause is everybody's: only what threatens all writes is worth it.
            by_need(self.policy?, database).filter(|need| !alone || *need == DefragmentationReason::Quota)
        };
        let needy = |member: &'a MemberSpace| {
            let database = member.database?;
            Some(Needy { member, database, need: need(member, database)? })
        };
        view.members.iter().filter_map(needy).collect()
    }

    fn is_due(&self, Needy { member, need, .. }: &Needy<'_>, now: Duration) -> bool {
        let past = self.past.get(&member.id);
        past.is_none_or(|past| now.saturating_sub(past.ended) >= self.pause(*need, past))
    }

    fn pause(&self, need: DefragmentationReason, past: &Past) -> Duration {
        // Without a compaction then, or with none since, nothing says that there is less.
        let deleted = past.compacted.zip(self.compacted).is_some_and(|(then, now)| then < now.revision);
        pause(need, deleted, past.streak)
    }
}

/// A member whose file should be rewritten.
#[derive(Debug, Clone, Copy)]
struct Needy<'a> {
    member: &'a MemberSpace,
    database: DatabaseSpace,
    need: DefragmentationReason,
}

impl Needy<'_> {
    fn fits(&self) -> bool {
        self.member.disk_free_bytes.is_some_and(|free| has_disk_space(free, self.database))
    }
}

/// Whether a disk with so much free can hold what is in use of the database a second time.
#[must_use]
pub fn has_disk_space(disk_free_bytes: u64, database: DatabaseSpace) -> bool {
    disk_free_bytes >= database.used_bytes.saturating_add(DISK_RESERVE)
}

/// A member that is rewritten answers nobody until it is done, so all others must be there; once nobody can write anyway it
/// is enough that no other one is rewritten and that those that serve decide, since it goes on voting.
fn hindrance(view: &SpaceView) -> Option<String> {
    if let Some(waiting_for) = &view.waiting_for {
        return Some(waiting_for.clone());
    }
    if view.writes_stopped {
        if let Some(defragmenting) = view.members.iter().find(|member| member.defragmenting) {
            return Some(format!("{} to be defragmented", defragmenting.name));
        }
        // It may be full.
        let silent = |member: &&MemberSpace| member.votes && member.serves && member.database.is_none();
        if let Some(silent) = view.members.iter().find(silent) {
            return Some(format!("{} to say how large its database is", silent.name));
        }
        let voters = view.members.iter().filter(|member| member.votes).count();
        return (!has_quorum(serving(view).count(), voters)).then(|| "a quorum to serve".to_owned());
    }
    let unwell = view.members.iter().find(|member| !member.votes || !member.serves)?;
    Some(if unwell.votes { format!("{} to serve", unwell.name) } else { format!("{} to vote", unwell.name) })
}

fn serving(view: &SpaceView) -> impl Iterator<Item = MemberId> + use<'_> {
    view.members.iter().filter(|member| member.votes && member.serves).map(|member| member.id)
}

impl DatabaseSpace {
    /// What rewriting it would give back.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        self.file_bytes.saturating_sub(self.used_bytes)
    }
}

#[cfg(test)]
mod tests;
