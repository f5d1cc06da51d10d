//! Watches all keys of etcd and adds each revision to the log.

use std::collections::HashMap;
use std::time::Duration;

use backup_store::{Change, Lease, Revision};
use bytes::Bytes;
use etcd_client::{EventType, KeyValue, WatchOptions};
use time::OffsetDateTime;
use tokio::time::Instant;

use crate::error::Error;
use crate::etcd::{MAX_RESPONSE_SIZE, Member};
use crate::log::is_heartbeat;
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
/// The lifetime in seconds of a lease that expired before it was looked up. The log has its
/// deletes, so this matters only for a target just before them.
const EXPIRED_LEASE_TTL: i64 = 60;
/// An API server uses each lease for at most a minute, so few are in use at a time.
const CACHED_LEASES: usize = 1024;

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
    let Some(received) = received else { return restart_log(service, session, member.revision) };
    session.change_log(|log| log.etcd_has(member.revision, connected));
    tokio::select! {
        result = watch(service, session, &member, received) => result,
        result = compare_with_reads(service, session, &member) => result,
    }
}

fn restart_log(service: &Service, session: &Session, revision: i64) -> Result<(), Error> {
    session.change_log(|log| log.restart_at(revision, &service.identity))?;
    // Wakes the task that takes bases.
    session.change_timeline(|_| ());
    Ok(())
}

async fn compare_with_reads(service: &Service, session: &Session, member: &Member) -> Result<(), Error> {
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

async fn watch(service: &Service, session: &Session, member: &Member, received: i64) -> Result<(), Error> {
    let failed = |reason: &str| member.error("watch etcd", reason);
    // Without fragments, a watch that catches up gets 1000 revisions of any size in one response.
    let options = WatchOptions::new().with_all_keys().with_start_revision(received + 1).with_fragment();
    let mut client = member.client.watch_client().max_decoding_message_size(MAX_RESPONSE_SIZE);
    let mut stream = member.request("watch etcd", client.watch("", Some(options))).await?;
    let next = || session.log.borrow().received().unwrap_or(received) + 1;
    let (mut leases, mut changes, mut is_urgent) = (HashMap::new(), Vec::new(), false);
    loop {
        let response = member.request_within(Duration::MAX, "watch etcd", stream.message()).await?;
        let response = response.ok_or_else(|| failed("the member closed the watch"))?;
        if response.compact_revision() > 0 {
            let revision = member.current_revision().await?;
            tracing::warn!(
                from = next(),
                to = revision,
                "etcd has compacted changes that are not backed up; the backup has a gap"
            );
            return restart_log(service, session, revision);
        }
        if response.canceled() {
            return Err(failed(response.cancel_reason()));
        }
        service.succeeded(Task::Watch);
        let time = OffsetDateTime::now_utc();
        let complete = |changes: &mut Vec<Change>, is_urgent: &mut bool| {
            let revision = Revision { number: next(), time, changes: std::mem::take(changes) };
            let is_urgent = std::mem::take(is_urgent);
            session.change_log(|log| log.push(revision, is_urgent, service.now(), &service.identity))
        };
        // The header has etcd's newest revision, not the one that the watch has reached.
        for event in response.events() {
            let pair = event.kv().ok_or_else(|| failed("an event has no key"))?;
            if pair.mod_revision() > next() && !changes.is_empty() {
                complete(&mut changes, &mut is_urgent)?;
            }
            if pair.mod_revision() != next() {
                tracing::warn!(got = pair.mod_revision(), "etcd skipped a revision; the backup has a gap");
                return restart_log(service, session, member.current_revision().await?);
            }
            // A delete has the version 0.
            is_urgent |= !is_heartbeat(pair.key(), pair.version());
            changes.push(change(member, event.event_type(), pair, &mut leases).await?);
        }
        // Only a fragment can end inside a revision.
        if !response.0.fragment && !changes.is_empty() {
            complete(&mut changes, &mut is_urgent)?;
        }
        if session.log.borrow().backlog() >= MAX_BACKLOG {
            return Ok(());
        }
        // A long catch-up must not starve the uploads and the health endpoints.
        tokio::task::yield_now().await;
    }
}

/// Converts an event. An event names its lease, but not the lease's lifetime.
async fn change(
    member: &Member,
    kind: EventType,
    pair: &KeyValue,
    leases: &mut HashMap<i64, i64>,
) -> Result<Change, Error> {
    let value = (kind == EventType::Put).then(|| Bytes::copy_from_slice(pair.value()));
    let id = pair.lease();
    if id != 0 && !leases.contains_key(&id) {
        let mut client = member.client.lease_client();
        let granted = member.request("look up a lease", client.time_to_live(id, None)).await?.granted_ttl();
        if leases.len() >= CACHED_LEASES {
            leases.clear();
        }
        leases.insert(id, if granted > 0 { granted } else { EXPIRED_LEASE_TTL });
    }
    let lease = leases.get(&id).map(|ttl| Lease { id, ttl: *ttl });
    Ok(Change { key: Bytes::copy_from_slice(pair.key()), value, lease })
}
