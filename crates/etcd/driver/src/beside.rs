//! What the supervisor knows and does beside the running child; ends with it.
//! Owns what looks and tasks share; refuses decisions about membership.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use crate::record::{ClusterRecord, RecordStore};
use etcd_planner::quorum::decides;
use etcd_planner::{DEFRAGMENT_LIMIT, ELECTION_LIMIT, MemberId, RejoinLock};
use net_health::StatusBoard;
use supervisor_flags::Release;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::crash_note::CrashNote;
use crate::leaving::Restart;
use crate::members::Members;
use crate::own_member::OwnMember;
use crate::peers::Peers;
use crate::recovery::Recovery;
use crate::volume::VolumeFiles;
use crate::{EtcdConfiguration, care, liveness, recovery, set_changes, space};

/// An answer of the peers that is older says nothing about now.
const PEERS_ANSWER_AGE: Duration = Duration::from_secs(4);

/// Everything that looks, acts and tasks work with.
pub(crate) struct Member {
    pub(crate) instance: String,
    pub(crate) configuration: EtcdConfiguration,
    pub(crate) board: StatusBoard,
    pub(crate) files: VolumeFiles,
    pub(crate) members: Rc<Members>,
    pub(crate) record: RecordStore,
    /// As it was when it was last read.
    pub(crate) last_record: RefCell<Option<ClusterRecord>>,
    pub(crate) own: OwnMember,
    pub(crate) peers: Peers,
    pub(crate) rejoin_lock: RefCell<Option<RejoinLock>>,
    pub(crate) crashes: Cell<CrashNote>,
    pub(crate) last_restart: Cell<Restart>,
    /// When SIGTERM began to be held back, if it is.
    pub(crate) held_since: Cell<Instant>,
    pub(crate) seen: Seen,
    pub(crate) recovery: Recovery,
}

/// What was seen of the present child.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    /// Whether the last look found it serving.
    pub(crate) serves: Cell<bool>,
    /// When a look last found it serving.
    served: Cell<Option<Instant>>,
    /// Whether it led when it was last asked.
    pub(crate) leads: Cell<bool>,
    /// Its id, once known.
    pub(crate) member: Cell<Option<MemberId>>,
    /// The cluster's version, once written down.
    pub(crate) cluster_version: Cell<Option<Release>>,
    /// Whether its data was there and is not there any more.
    pub(crate) data_is_gone: Cell<bool>,
    /// Whether a recovery gave its cluster up, so that it must not serve any more.
    pub(crate) given_up: Cell<bool>,
    /// Whether its last hold was for leaving the cluster.
    pub(crate) waits_to_leave: Cell<bool>,
    /// What goes on with the Pods of the set, while the member beside leads.
    pub(crate) change: Cell<Option<&'static str>>,
    /// Whether a Pod is being evicted at this moment.
    pub(crate) evicting: Cell<bool>,
    /// The name of the member whose database is being rewritten because we asked it to.
    pub(crate) defragmenting: RefCell<Option<String>>,
    /// Since when, and when last, the member beside was found rewriting its database, whoever asked it to.
    rewriting: Cell<Option<(Instant, Instant)>>,
    /// When the member beside, which never served yet, was last found taking a copy of the others' data.
    copying: Cell<Option<Instant>>,
    /// When the peers were asked last, and whether they decide without the member beside.
    peers_decide: Cell<Option<(Instant, bool)>>,
    /// Whether the data directory of a peer was deleted as well, and that peer is replaced first.
    peer_goes_first: Cell<bool>,
    /// What a person must do, since too few members are wanted for a majority.
    pub(crate) too_few: RefCell<Option<String>>,
}

impl Seen {
    pub(crate) fn forget(&self) {
        self.serves.set(false);
        self.served.set(None);
        self.leads.set(false);
        self.member.set(None);
        self.cluster_version.set(None);
        self.data_is_gone.set(false);
        self.given_up.set(false);
        self.waits_to_leave.set(false);
        self.change.set(None);
        self.evicting.set(false);
        self.defragmenting.replace(None);
        self.rewriting.set(None);
        self.copying.set(None);
        self.peers_decide.set(None);
        self.peer_goes_first.set(false);
        self.too_few.replace(None);
    }

    pub(crate) fn found_rewriting(&self, rewrites: bool) {
        let now = Instant::now();
        let since = self.rewriting.get().map_or(now, |(since, _)| since);
        self.rewriting.set(rewrites.then_some((since, now)));
    }

    /// Whether its silence means only that it rewrites its database.
    pub(crate) fn is_rewriting(&self) -> bool {
        self.rewriting.get().is_some_and(|(since, last)| {
            since.elapsed() < DEFRAGMENT_LIMIT && last.elapsed() <= PEERS_ANSWER_AGE
        })
    }

    pub(crate) fn found_copying(&self, copies: bool) {
        self.copying.set(copies.then(Instant::now));
    }

    fn is_copying(&self) -> bool {
        self.copying.get().is_some_and(|last| last.elapsed() <= PEERS_ANSWER_AGE)
    }

    pub(crate) fn looked(&self, serves: bool) {
        self.serves.set(serves);
        if serves {
            self.served.set(Some(Instant::now()));
            // Or the next rewrite of the same child would count as having begun with this one.
            self.rewriting.set(None);
            self.too_few.replace(None);
        }
    }

    /// Whether any look found it serving.
    pub(crate) fn has_served(&self) -> bool {
        self.served.get().is_some()
    }

    /// Whether the quorum may need it: it serves, did before an election that may be going on, or rewrites its database, which
    /// silences it and leaves it its vote.
    pub(crate) fn is_needed(&self) -> bool {
        self.served.get().is_some_and(|last| last.elapsed() < ELECTION_LIMIT) || self.is_rewriting()
    }

    /// `serving` of them have a quorum behind them, which lists so many `voters`: not always as many as there should be members.
    pub(crate) fn peers_answered(&self, serving: usize, voters: usize, one_goes_first: bool) {
        self.peers_decide.set(Some((Instant::now(), decides(serving, voters))));
        self.peer_goes_first.set(one_goes_first);
    }

    /// What the child's own liveness comes to. It counts only while the others decide without it: killing it must help somebody, and
    /// others that serve may do so by its vote alone. One that rewrites its database, or takes its first copy, is silent for a reason.
    /// Of several that run on without their data directories one at a time is replaced: together they may hold the last copy.
    pub(crate) fn alive(&self, livez: Result<(), String>) -> Result<(), String> {
        let others_decide = self.peers_decide();
        if self.data_is_gone.get() && !self.peer_goes_first.get() && others_decide {
            return Err("its data directory was deleted".to_owned());
        }
        match livez {
            Err(why) if others_decide && !self.is_rewriting() && !self.is_copying() => {
                Err(format!("{why}, while its peers have quorum"))
            }
            _ => Ok(()),
        }
    }

    /// Whether they do now, as far as is known.
    fn peers_decide(&self) -> bool {
        self.peers_decide.get().is_some_and(|(at, decide)| decide && at.elapsed() <= PEERS_ANSWER_AGE)
    }
}

/// The tasks; dropping ends them.
#[derive(Debug, Default)]
pub(crate) struct Tasks(RefCell<JoinSet<()>>);

impl Tasks {
    /// Ends what ran beside the last child and begins anew.
    pub(crate) fn begin(&self, member: &Rc<Member>) {
        let mut tasks = JoinSet::new();
        tasks.spawn_local(care::care(Rc::clone(member)));
        tasks.spawn_local(liveness::watch(Rc::clone(member)));
        tasks.spawn_local(space::keep_space(Rc::clone(member)));
        tasks.spawn_local(set_changes::follow_set(Rc::clone(member)));
        tasks.spawn_local(recovery::attend(Rc::clone(member)));
        *self.0.borrow_mut() = tasks;
    }

    pub(crate) fn end(&self) {
        *self.0.borrow_mut() = JoinSet::new();
    }
}

impl Member {
    /// Writes the note where the next supervisor finds it; memory has it anyway.
    pub(crate) async fn note_crashes(&self, note: CrashNote) {
        if self.crashes.replace(note) == note {
            return;
        }
        if let Err(error) = self.files.with(move |files| files.write_crash_note(note)).await {
            tracing::warn!(error = base_telemetry::error_chain(&error), "the crash note cannot be written");
        }
    }
}

/// Seconds since 1970.
pub(crate) fn now() -> i64 {
    time::OffsetDateTime::now_utc().unix_timestamp()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_several_that_lost_their_data_directories_one_at_a_time_is_ended() {
        let seen = Seen::default();
        seen.data_is_gone.set(true);
        seen.peers_answered(2, 3, true);
        assert_eq!(seen.alive(Ok(())), Ok(()), "another one goes first");
        seen.peers_answered(1, 3, false);
        assert_eq!(seen.alive(Ok(())), Ok(()), "it is being replaced");
        seen.peers_answered(2, 3, false);
        seen.alive(Ok(())).unwrap_err();
    }

    #[test]
    fn a_silent_member_is_ended_where_the_others_decide_without_it_and_no_copy_is_on_its_way() {
        let seen = Seen::default();
        let silent = || Err("no answer".to_owned());
        seen.peers_answered(1, 3, false);
        assert_eq!(seen.alive(silent()), Ok(()), "the one that serves may do so by this member's vote");
        seen.peers_answered(2, 3, false);
        seen.alive(silent()).unwrap_err();
        seen.found_copying(true);
        assert_eq!(seen.alive(silent()), Ok(()));
        seen.found_copying(false);
        seen.peers_answered(2, 5, false);
        assert_eq!(seen.alive(silent()), Ok(()), "there are more voters than members that should exist");
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_rewrites_its_database_is_silent_and_needed() {
        let seen = Seen::default();
        seen.looked(true);
        tokio::time::advance(ELECTION_LIMIT).await;
        seen.looked(false);
        assert!(!seen.is_needed());
        seen.found_rewriting(true);
        assert!(seen.is_needed());
        seen.peers_answered(2, 3, false);
        assert_eq!(seen.alive(Err("no answer".to_owned())), Ok(()));

        seen.looked(true);
        tokio::time::advance(DEFRAGMENT_LIMIT).await;
        seen.found_rewriting(true);
        assert!(seen.is_needed(), "the second time, too");
    }
}
