//! Watches all keys of etcd and adds each revision to the log.

use std::time::Duration;

use backup_store::Revision;
use futures_util::TryStreamExt as _;
use tokio::time::Instant;

use crate::environment::{Member, Watched};
use crate::error::Error;
use crate::service::{Service, Task};
use crate::session::Session;

/// How often the watch is compared with a linearizable read. A member without a quorum keeps a
/// watch open, and a stopping member waits for it.
const READ_INTERVAL: Duration = Duration::from_secs(2);
/// A watch that is behind and delivers nothing for this long is replaced.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Compressed bytes that may wait in memory while the store is away. After that, etcd's own history
/// holds the changes for another 5 to 10 minutes.
const MAX_BACKLOG: usize = 16 << 20;

/// Returns when etcd no longer has the history of the session's timeline.
pub(crate) async fn follow(service: &Service, session: &Session) {
    let mut backoff = base_wait::Pace::DEFAULT.backoff();
    loop {
        session.until_log(|log| log.backlog() < MAX_BACKLOG).await;
        let began = Instant::now();
        let result = Box::pin(follow_member(service, session)).await;
        session.change_log(crate::log::Log::disconnected);
        if began.elapsed() > READ_INTERVAL {
            backoff.reset();
        }
        match result {
            Ok(()) => {}
            Err(Error::Diverged) => return,
            Err(error) => {
                service.failed(Task::Watch, &error);
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Returns `Ok` if the watch must be started again.
async fn follow_member(service: &Service, session: &Session) -> Result<(), Error> {
    let connected = service.now();
    let member = session.connect(service).await?;
    let received = session.log.borrow().received();
    let Some(received) = received else { return restart_log(service, session, member.revision()) };
    session.change_log(|log| log.etcd_has(member.revision(), connected));
    tokio::select! {
        result = watch(service, session, &*member, received) => result,
        result = compare_with_reads(service, session, &*member) => result,
    }
}

fn restart_log(service: &Service, session: &Session, revision: i64) -> Result<(), Error> {
    session.change_log(|log| log.restart_at(revision, &service.identity))?;
    // Wakes the task that takes bases.
    session.change_timeline(|_| ());
    Ok(())
}

async fn compare_with_reads(service: &Service, session: &Session, member: &dyn Member) -> Result<(), Error> {
    let mut progress = (None, Instant::now());
    loop {
        tokio::time::sleep(READ_INTERVAL).await;
        let sent = service.now();
        let revision = member.current_revision().await?;
        session.change_log(|log| log.etcd_has(revision, sent));
        let received = session.log.borrow().received();
        if received != progress.0 || received >= Some(revision) {
            progress = (received, Instant::now());
        } else if progress.1.elapsed() > STALL_TIMEOUT {
            return Err(member.error("watch etcd", "the watch has stalled"));
        }
    }
}

async fn watch(
    service: &Service,
    session: &Session,
    member: &dyn Member,
    received: i64,
) -> Result<(), Error> {
    let mut responses = member.watch(received + 1).await?;
    let next = || session.log.borrow().received().unwrap_or(received) + 1;
    while let Some(response) = responses.try_next().await? {
        let transactions = match response {
            Watched::Transactions(transactions) => transactions,
            Watched::Compacted(to) => {
                tracing::warn!(
                    from = next(),
                    to,
                    "etcd has compacted changes that are not backed up; the backup has a gap"
                );
                return restart_log(service, session, member.current_revision().await?);
            }
        };
        service.succeeded(Task::Watch);
        let time = service.environment.wall_clock();
        for it in transactions {
            if it.revision != next() {
                tracing::warn!(got = it.revision, "etcd skipped a revision; the backup has a gap");
                return restart_log(service, session, member.current_revision().await?);
            }
            let revision = Revision { number: it.revision, time, changes: it.changes };
            session.change_log(|log| log.push(revision, it.is_urgent, service.now(), &service.identity))?;
        }
        if session.log.borrow().backlog() >= MAX_BACKLOG {
            return Ok(());
        }
        // A long catch-up must not starve the uploads and the health endpoints.
        tokio::task::yield_now().await;
    }
    Err(member.error("watch etcd", "the member closed the watch"))
}
