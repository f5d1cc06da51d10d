//! Watches all keys of etcd and adds each revision to the log.

use std::cell::Cell;
use std::time::Duration;

use etcd_api::DEFRAGMENT_TIMEOUT;
use futures_util::TryStreamExt as _;
use tokio::time::Instant;

use crate::service::environment::{Member, Transaction, Watched};
use crate::service::error::Error;
use crate::service::log::Log;
use crate::service::session::Session;
use crate::service::state::{Service, Task};
use crate::store::Revision;

/// How often the watch is compared with a linearizable read. A member without a quorum keeps a
/// watch open, and a stopping member waits for it before it exits.
const READ_INTERVAL: Duration = Duration::from_secs(2);
/// A watch that is behind and delivers nothing for this long is replaced.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Compressed bytes that may wait in memory while the store is away. After that, etcd's own history
/// holds the changes for another 5 to 10 minutes.
const MAX_BACKLOG: usize = 16 << 20;

/// Fills the log, and reconnects after failures. Returns when etcd no longer has the history of the
/// session's timeline.
pub(crate) async fn follow(service: &Service, session: &Session) {
    let mut backoff = base_wait::Pace::DEFAULT.backoff();
    loop {
        session.until_log(|log| log.backlog() < MAX_BACKLOG).await;

        let began = Instant::now();
        let result = Box::pin(follow_member(service, session)).await;
        session.change_log(Log::disconnected);

        if began.elapsed() > READ_INTERVAL {
            backoff.reset();
        }
        match result {
            Ok(()) => {}
            Err(Error::Diverged) => return,
            Err(error) => {
                service.record_failure(Task::Watch, &error);
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Connects to one member and follows it. Returns `Ok` when the backlog is full.
async fn follow_member(service: &Service, session: &Session) -> Result<(), Error> {
    let connected = service.now();
    let member = session.connect(&*service.environment).await?;
    session.change_log(|log| log.etcd_has(member.revision(), connected));

    let follower = Follower { service, session, member: &*member, position: Cell::new(0) };
    tokio::select! {
        result = follower.follow() => result,
        result = follower.compare_with_reads() => result,
    }
}

/// Why a watch has ended without an error.
enum WatchEnd {
    /// etcd lacks the next revision. This is the oldest one that it can deliver.
    Compacted(i64),
    BacklogFull,
}

/// Follows one member, through one or more watches.
struct Follower<'a> {
    service: &'a Service,
    session: &'a Session,
    member: &'a dyn Member,
    /// The revision before the one that the watch delivers next.
    position: Cell<i64>,
}

impl Follower<'_> {
    /// Watches until the backlog is full, and starts a new watch whenever etcd lacks the next
    /// revision. The watch first repeats the end of the log, which shows whether etcd has the same
    /// history.
    async fn follow(&self) -> Result<(), Error> {
        // Assume that nothing is compacted until a watch reports otherwise.
        let mut oldest_available = 0;
        loop {
            let start = self.session.log.borrow().witness().start(oldest_available);
            self.position.set(match start {
                Some(start) => start - 1,
                // etcd has nothing left with which a watch could confirm the history.
                None => self.restart_log().await?,
            });

            match self.watch().await? {
                WatchEnd::Compacted(oldest) => oldest_available = oldest,
                WatchEnd::BacklogFull => return Ok(()),
            }
        }
    }

    /// Continues the log at etcd's current revision, and returns that revision. This leaves a gap,
    /// so that no restore combines earlier objects with later ones.
    async fn restart_log(&self) -> Result<i64, Error> {
        let to = self.member.current_revision().await?;
        match self.session.log.borrow().received() {
            // A gap needs a revision to leave out. Without one, only a new timeline separates the
            // log from a history that could not be confirmed.
            Some(after) if after >= to => return Err(Error::Diverged),
            Some(after) => {
                tracing::warn!(
                    after,
                    to,
                    "cannot continue the log from etcd's history; the backup has a gap"
                );
            }
            None => {}
        }

        self.session.change_log(|log| log.restart_at(to, &self.session.identity))?;
        // Wakes the tasks that depend on what can be restored.
        self.session.change_timeline(|_| ());
        Ok(to)
    }

    /// Reads etcd's revision regularly, which tells the log how complete it is. Returns only with
    /// an error: if a read fails, or the watch has stalled.
    async fn compare_with_reads(&self) -> Result<(), Error> {
        let mut last_position = 0;
        let mut last_progress = Instant::now();
        loop {
            tokio::time::sleep(READ_INTERVAL).await;

            let sent = self.service.now();
            let revision = match self.member.current_revision().await {
                Err(error @ Error::Unresponsive { .. }) => Box::pin(self.wait_for_member(error)).await?,
                result => result?,
            };
            self.session.change_log(|log| log.etcd_has(revision, sent));

            let position = self.position.get();
            if position != last_position || position >= revision {
                last_position = position;
                last_progress = Instant::now();
            } else if last_progress.elapsed() > STALL_TIMEOUT {
                return Err(self.member.error("watch etcd", "the watch has stalled"));
            }
        }
    }

    /// Keeps the watch of an unresponsive member open if a new watch could cost the timeline. Returns
    /// the revision once the member responds, or `error` if the watch should be replaced.
    ///
    /// A full etcd accepts only deletes, is compacted to its last revision, and is then blocked by a
    /// defragmentation. It has no put left with which a new watch could confirm the history.
    async fn wait_for_member(&self, error: Error) -> Result<i64, Error> {
        if !self.is_only_evidence(&self.session.log.borrow()) {
            return Err(error);
        }

        self.service.record_failure(Task::Watch, &error);
        self.session.change_log(Log::disconnected);

        let began = Instant::now();
        while began.elapsed() < DEFRAGMENT_TIMEOUT {
            // A new connection shows whether the cluster has moved on without this member. If it
            // has, waiting would leave its changes out of the backup.
            let other = self.session.connect(&*self.service.environment).await;
            match (self.member.current_revision().await, other) {
                (_, Err(Error::Diverged)) => return Err(Error::Diverged),
                (Ok(revision), _) => {
                    // The same watch is still open, so the history needs no new comparison.
                    self.session.change_log(Log::confirm);
                    self.service.record_success(Task::Watch);
                    return Ok(revision);
                }
                (Err(_), Ok(other)) if other.revision() > self.position.get() => break,
                (Err(Error::Unresponsive { .. }), _) => {}
                (Err(error), _) => return Err(error),
            }
        }
        Err(error)
    }

    /// Whether the open watch continues the log, and a new one from its position could not show that.
    fn is_only_evidence(&self, log: &Log) -> bool {
        log.watch().is_some() && log.witness().start(self.position.get()).is_none()
    }

    /// Opens a watch after `position`, and passes its revisions to the log.
    async fn watch(&self) -> Result<WatchEnd, Error> {
        let mut responses = self.member.watch(self.position.get() + 1).await?;
        while let Some(response) = responses.try_next().await? {
            let transactions = match response {
                Watched::Transactions(transactions) => transactions,
                Watched::Compacted(oldest) => return Ok(WatchEnd::Compacted(oldest)),
            };
            self.service.record_success(Task::Watch);

            for transaction in transactions {
                // A skipped revision is handled like a compaction, because the log must be consecutive.
                let previous = self.position.replace(transaction.revision);
                if transaction.revision != previous + 1 {
                    return Ok(WatchEnd::Compacted(transaction.revision));
                }
                self.session.change_log(|log| self.receive(log, transaction))?;
            }

            if self.session.log.borrow().backlog() >= MAX_BACKLOG {
                return Ok(WatchEnd::BacklogFull);
            }
            // A long catch-up must not starve the uploads and the health endpoints.
            tokio::task::yield_now().await;
        }
        Err(self.member.error("watch etcd", "the member closed the watch"))
    }

    /// Adds a new revision to the log, or compares a repeated one with the witness. The watch is
    /// confirmed once it has repeated the log's last revision.
    fn receive(&self, log: &mut Log, transaction: Transaction) -> Result<(), Error> {
        let Transaction { revision: number, changes, is_urgent } = transaction;
        let is_new = log.received().is_none_or(|last| number > last);
        if is_new {
            let now = self.service.time();
            let not_before = self.service.earliest_time_at(log.complete_at());
            let revision = Revision { number, time: now.time, not_before, not_after: now.latest, changes };
            log.push(&revision, is_urgent, self.service.now(), &self.session.identity)?;
        } else if !log.witness().matches(number, &changes) {
            return Err(Error::Diverged);
        } else if Some(number) == log.received() {
            log.confirm();
        }
        Ok(())
    }
}
