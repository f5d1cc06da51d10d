//! The periodic work on the store: verification, retention, merging of segments and the clock check.
//!
//! A store may deny only some kinds of requests, so one failing step does not stop the others.

use std::convert::Infallible;
use std::time::Duration;

use base_wait::Backoff;
use time::OffsetDateTime;
use tokio::time::{Instant, sleep};

use crate::service::clock::TOLERATED_SKEW;
use crate::service::error::Error;
use crate::service::session::Session;
use crate::service::state::{Service, Task, signed};
use crate::service::verify::Verifier;
use crate::store::{ANCESTOR_PREFIX, Segment, SegmentBuilder, StoreError, retention};

/// How often the clocks are compared, and how often the store's is read while they disagree.
const CLOCK_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) async fn maintain(service: &Service, session: &Session) -> Infallible {
    let interval = service.settings.verify_interval;
    let newest = session.timeline.borrow().bases.last().map(|base| base.name);
    let mut since = newest.map_or(OffsetDateTime::UNIX_EPOCH, |name| name.began);
    let mut merged = newest.map_or(0, |name| name.start);
    // Frequent restarts must not always read the same share of the objects.
    let mut round = service.time().time.unix_timestamp().unsigned_abs() / interval.as_secs().max(1);
    let (mut previous, mut timeline) = (None, session.timeline.subscribe());
    // The log needs merging even if no base can be stored.
    drop(tokio::time::timeout(interval, timeline.wait_for(|it| !it.ranges().is_empty())).await);
    loop {
        let now = service.time().earliest;
        let is_verified = verify(service, session, round, since - TOLERATED_SKEW * 2).await;
        if is_verified {
            (round, since) = (round + 1, now);
        }
        // A clock that is wrong during only one round expires nothing.
        let agreed = previous.replace(now).filter(|_| is_verified).map(|previous| now.min(previous));
        let period =
            service.environment.recorded_retention().await.map(|it| it.max(service.settings.retention));
        let cutoff = agreed.zip(period).map(|(time, period)| time.saturating_sub(signed(period)));
        // Not retried early: a bucket may forbid deletes, and each attempt reads a whole base.
        service.record(Task::Retention, Box::pin(prune(service, session, cutoff)).await);
        service.record(Task::Merge, merge(service, session, &mut merged).await);
        sleep(interval).await;
    }
}

pub(crate) async fn check_clocks(service: &Service) -> Infallible {
    let (interval, mut measured) = (service.settings.verify_interval, Instant::now());
    let difference = || {
        let reading = service.time();
        (reading.latest - reading.earliest).whole_seconds()
    };
    loop {
        service
            .record(Task::Clock, if difference() == 0 { Ok(()) } else { Err(Error::Clocks(difference())) });
        sleep(CLOCK_INTERVAL.min(interval)).await;
        if difference() > 0 || measured.elapsed() >= interval {
            measured = Instant::now();
            // Other tasks report an unavailable store, and the last measurement stays valid.
            drop(service.read_store_clock().await);
        }
    }
}

/// Retries for one interval. Returns whether the round was completed.
async fn verify(service: &Service, session: &Session, round: u64, since: OffsetDateTime) -> bool {
    let (interval, began) = (service.settings.verify_interval, Instant::now());
    let mut backoff = Backoff::new(Duration::from_millis(500), interval / 10);
    // Each attempt first lists the timeline and reads its keys. If that works and the attempts still
    // fail, the cause is one object and not the store.
    let attempt =
        async || Verifier::new(service, session)?.round(round, since, began.elapsed() > interval / 30).await;
    while !service.record(Task::Verification, Box::pin(attempt()).await) {
        if began.elapsed() >= interval {
            return false;
        }
        sleep(backoff.next_delay()).await;
    }
    true
}

/// Deletes what has been replaced, and what no state from `cutoff` on needs.
async fn prune(service: &Service, session: &Session, cutoff: Option<OffsetDateTime>) -> Result<(), Error> {
    let _exclusive = session.deletions.lock().await;
    let verifier = &mut Verifier::new(service, session)?;
    let abandoned = retention::abandoned(&session.timeline.borrow());
    let replaced =
        allow_lock(delete_merged(verifier).await).and(allow_lock(delete(verifier, &abandoned).await));
    let Some(cutoff) = cutoff else { return replaced };
    replaced.and(delete_expired(verifier, cutoff).await).and(delete_predecessors(verifier, cutoff).await)
}

/// A bucket may lock young objects, so a failed delete counts only for an object that has expired.
fn allow_lock(result: Result<(), Error>) -> Result<(), Error> {
    let Err(Error::Store(error @ StoreError::Request { action: "delete", .. })) = result else {
        return result;
    };
    tracing::info!(%error, "keeping replaced objects, which the bucket may have locked");
    Ok(())
}

async fn delete_merged(verifier: &mut Verifier<'_>) -> Result<(), Error> {
    let timeline = &verifier.session.timeline;
    let covers: Vec<_> = timeline.borrow().covers().filter(|(_, covered)| !covered.is_empty()).collect();
    // These were merged one round ago, so a restore that had planned with them has finished.
    for (cover, covered) in covers {
        if verifier.segment_is_intact(&cover).await? {
            delete(verifier, &covered.iter().map(|segment| segment.name.path()).collect::<Vec<_>>()).await?;
        }
    }
    Ok(())
}

async fn delete_expired(verifier: &mut Verifier<'_>, cutoff: OffsetDateTime) -> Result<(), Error> {
    // Even after weeks of sleep, the next process compares these revisions with etcd.
    let witness = verifier.session.log.borrow().witness().start(0).unwrap_or(i64::MAX);
    let expired = retention::expired(&verifier.session.timeline.borrow(), cutoff, witness);
    let Some(expired) = expired else { return Ok(()) };
    let mut is_intact = verifier.base_is_intact(&expired.base).await?;
    for segment in &expired.segments {
        is_intact &= verifier.segment_is_intact(segment).await?;
    }
    if is_intact {
        delete(verifier, &expired.paths).await?;
        tracing::info!(objects = expired.paths.len(), earliest = %expired.base.manifest.point, "expired objects deleted");
    }
    Ok(())
}

/// Deletes earlier timelines once the current one covers the whole retention period.
async fn delete_predecessors(verifier: &mut Verifier<'_>, cutoff: OffsetDateTime) -> Result<(), Error> {
    let (session, store) = (verifier.session, verifier.store.clone());
    let current = session.timeline.borrow().info.clone();
    let base = retention::oldest_needed(&session.timeline.borrow(), cutoff).cloned();
    let Some(base) = base else { return Ok(()) };
    let ancestors = session.connect(&*verifier.service.environment).await?.names(ANCESTOR_PREFIX).await?;
    for info in retention::predecessors(&current, &store.timelines().await?, &ancestors) {
        let mut modified = None;
        let old = store.scan(info, |_, time| modified = modified.max(Some(time))).await?;
        let paths = retention::ended(&old, &current);
        if modified <= Some(cutoff) && !paths.is_empty() && verifier.base_is_intact(&base).await? {
            store.delete(&old.id, &paths).await?;
            tracing::info!(timeline = old.id, objects = paths.len(), "expired timeline deleted");
        }
    }
    Ok(())
}

async fn delete(verifier: &Verifier<'_>, paths: &[String]) -> Result<(), Error> {
    if paths.is_empty() {
        return Ok(());
    }
    // Forgotten first: if a delete fails, the next listing finds the object again.
    verifier.session.change_timeline(|timeline| timeline.remove(paths));
    Ok(verifier.store.delete(&verifier.session.id, paths).await?)
}

/// Writes the small segments after the revision `merged` again as large ones, which shortens
/// listings and restores.
async fn merge(service: &Service, session: &Session, merged: &mut i64) -> Result<(), Error> {
    let _exclusive = session.deletions.lock().await;
    let mut verifier = Verifier::new(service, session)?;
    let segments: Vec<Segment> =
        session.timeline.borrow().covers().map(|it| it.0).filter(|it| it.name.last > *merged).collect();
    let mut segments = segments.iter().map(|segment| segment.name).peekable();
    let (mut builder, mut parts) = (SegmentBuilder::default(), 0);
    while let Some(name) = segments.next().filter(|_| !verifier.is_exhausted()) {
        let last = builder.name().map(|name| name.last);
        let read = verifier.store.read_segment(&session.id, name, &service.key.identity).await;
        for revision in read.iter().flatten().filter(|revision| Some(revision.number) > last) {
            builder.push(revision);
        }
        let is_intact = verifier.is_intact(&name.path(), read.map(drop)).await?;
        parts += usize::from(is_intact);
        // Times never fall within a segment, so merging would spread a time that was too high.
        let continues =
            segments.peek().is_some_and(|next| next.first <= name.last + 1 && next.until >= name.until);
        if is_intact && continues && !builder.is_full() {
            continue;
        }
        // A marker would also exclude a new object with the name of a damaged one.
        let path = builder.name().map(|name| name.path());
        let is_marked = session.timeline.borrow().damaged.iter().any(|it| Some(&it.0) == path.as_ref());
        if parts > 1
            && !is_marked
            && let Some(sealed) = builder.seal(&service.key.identity)?
        {
            let segment = verifier.store.write_segment(&session.id, &sealed).await?;
            service.uploaded();
            session.change_timeline(|timeline| timeline.add_segment(segment));
        }
        (builder, parts, *merged) = (SegmentBuilder::default(), 0, name.last);
    }
    Ok(())
}
