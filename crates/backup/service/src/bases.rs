//! Takes a snapshot of etcd whenever one is due.

use std::convert::Infallible;
use std::time::Duration;

use backup_store::{Base, BaseName, Point, whole_milliseconds};
use base_wait::Backoff;
use futures_util::TryStreamExt as _;

use crate::error::Error;
use crate::schedule::base_is_due;
use crate::service::{Service, Task, signed};
use crate::session::Session;

/// A failed attempt can cost a transfer of the whole database.
const LONGEST_RETRY: Duration = Duration::from_secs(60);
/// The precision of the base interval while etcd has no writes.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) async fn take_bases(service: &Service, session: &Session) -> Infallible {
    let interval = service.settings.base_interval;
    let mut backoff = Backoff::new(Duration::from_secs(1), LONGEST_RETRY);
    let mut timeline = session.timeline.subscribe();
    loop {
        let due = || {
            let (timeline, log) = (session.timeline.borrow(), session.log.borrow());
            // A base is useless without its keys, and without the log that follows it.
            let can_start = timeline.newest_bundle().is_some() && log.received().is_some();
            base_is_due(&timeline, log.restarted_at(), signed(interval), service.environment.wall_clock())
                .filter(|_| can_start)
        };
        timeline.mark_unchanged();
        if let Some(reason) = due() {
            if let Err(error) = Box::pin(take_base(service, session, reason)).await {
                service.failed(Task::Base, &error);
                tokio::time::sleep(backoff.next_delay()).await;
            }
        } else {
            service.succeeded(Task::Base);
            backoff.reset();
            let _either = tokio::time::timeout(CHECK_INTERVAL.min(interval), timeline.changed()).await;
        }
    }
}

/// Streams a snapshot to the store, and reads it back.
pub(crate) async fn take_base(service: &Service, session: &Session, reason: &str) -> Result<Base, Error> {
    let _exclusive = session.bases.lock().await;
    let now = || whole_milliseconds(service.environment.wall_clock());
    // After a linearizable read, the member has applied at least this revision.
    let member = session.connect(service).await?;
    let name = BaseName { start: member.revision(), began: now() };
    let mut writer = service.store()?.write_base(&session.id, name, &service.identity).await?;
    tracing::info!(reason, revision = name.start, "taking a base");
    let (version, mut chunks) = member.snapshot().await?;
    let mut chunk = chunks.try_next().await?;
    // The first chunk fixes the snapshot, so it has at most this revision.
    let point = Point { revision: member.current_revision().await?, time: now() };
    while let Some(bytes) = chunk {
        writer.write(&bytes).await?;
        tokio::task::yield_now().await;
        chunk = chunks.try_next().await?;
    }
    session.change_log(|log| log.flush_to(point.revision));
    let base = writer.finish(point, &version).await?;
    // The snapshot and its manifest.
    service.uploaded();
    service.uploaded();
    let (size, stored_size) = (base.manifest.size, base.manifest.stored_size);
    tracing::info!(revision = point.revision, size, stored_size, "base stored and verified");
    session.verified.borrow_mut().base = Some(name);
    session.change_timeline(|timeline| timeline.add_base(base.clone()));
    Ok(base)
}
