//! Reads new objects back, joins small segments, and deletes what retention no longer needs.

use std::convert::Infallible;

use backup_store::{Base, Segment, SegmentBuilder, Store, StoreError, Timeline, retention};

use crate::error::Error;
use crate::service::{Service, Task, signed};
use crate::session::Session;

pub(crate) async fn maintain(service: &Service, session: &Session) -> Infallible {
    // The sender is in the session, so the wait cannot fail.
    drop(session.timeline.subscribe().wait_for(|timeline| !timeline.ranges().is_empty()).await);
    loop {
        let mut found = Vec::new();
        let verify = async || {
            let mut pass = Pass { service, session, store: service.store()?, found: &mut found };
            pass.list().await?;
            pass.verify().await
        };
        let verified = service.retry(Task::Verification, verify).await;
        session.verified(service, found.first().cloned());
        // Not retried early: a bucket may forbid deletes, and each attempt reads a whole base.
        let prune = async {
            let mut pass = Pass { service, session, store: service.store()?, found: &mut found };
            pass.prune(&verified).await
        };
        match prune.await {
            Ok(()) => service.succeeded(Task::Retention),
            Err(error) => service.failed(Task::Retention, &error),
        }
        if let Some(damage) = found.pop() {
            session.verified(service, Some(damage));
        }
        tokio::time::sleep(service.settings.verify_interval).await;
    }
}

/// Reads every object of the timeline, and excludes the damaged ones. Returns the report and
/// whether all objects are intact.
pub(crate) async fn verify_all(service: &Service, session: &Session) -> Result<(String, bool), Error> {
    let mut found = Vec::new();
    let mut pass = Pass { service, session, store: service.store()?, found: &mut found };
    pass.list().await?;
    let _exclusive = session.deletions.lock().await;
    let timeline = session.timeline.borrow().clone();
    let verification = pass.store.verify(&timeline, &service.identity).await?;
    for (path, error) in &verification.failures {
        pass.is_intact(path, Err(error.clone())).await?;
    }
    let is_intact = verification.is_intact() && found.is_empty();
    let lost = found.iter().filter(|damage| damage.starts_with(LOST)).map(|damage| format!("{damage}\n"));
    let report = lost.chain([verification.to_string()]).collect();
    session.verified(service, found.pop());
    Ok((report, is_intact))
}

const LOST: &str = "objects have disappeared from the store";

/// One round of maintenance.
struct Pass<'a> {
    service: &'a Service,
    session: &'a Session,
    store: Store,
    /// The damage that was found.
    found: &'a mut Vec<String>,
}

impl Pass<'_> {
    fn timeline(&self) -> Timeline {
        self.session.timeline.borrow().clone()
    }

    /// Replaces what the session knows with what the store has.
    async fn list(&mut self) -> Result<(), Error> {
        let _exclusive = (self.session.bases.lock().await, self.session.deletions.lock().await);
        let before = self.timeline();
        let mut listed = self.store.timeline(before.info.clone()).await?;
        // Uploads go on during the listing, which may or may not show them.
        let current = self.timeline();
        for segment in current.segments.iter().filter(|it| before.segments.binary_search(it).is_err()) {
            listed.add_segment(*segment);
        }
        for bundle in current.bundles.iter().filter(|it| !before.bundles.contains(it)) {
            listed.add_bundle(bundle.clone());
        }
        let latest = |timeline: &Timeline| timeline.ranges().last().map(|range| range.to.revision);
        if latest(&listed) < latest(&current)
            || listed.gaps().len() > current.gaps().len()
            || listed.bundles.len() < current.bundles.len()
            || listed.damaged.iter().any(|it| !current.damaged.contains(it))
        {
            self.report(format!(
                "{LOST} or have changed; check its lifecycle rules and `pilothouse backup list`"
            ));
        }
        self.session.change_timeline(|timeline| *timeline = listed);
        Ok(())
    }

    /// Reads the key bundles. Also reads the newest base and the log after it, unless this process
    /// has read them before. Returns the intact segments that it has read.
    async fn verify(&mut self) -> Result<Vec<Segment>, Error> {
        let timeline = self.timeline();
        for name in &timeline.bundles {
            let read = self.store.read_bundle(&self.session.id, name).await;
            self.is_intact(&name.path(), read.map(drop)).await?;
        }
        let Some(base) = timeline.bases.last() else { return Ok(Vec::new()) };
        if self.session.verified.borrow().base != Some(base.name) && self.base_is_intact(base).await? {
            self.session.verified.borrow_mut().base = Some(base.name);
        }
        let after = self.session.verified.borrow().log.unwrap_or(base.name.start);
        let mut intact = Vec::new();
        for segment in timeline.segments.iter().filter(|segment| segment.name.last > after) {
            if self.segment_is_intact(segment).await? {
                intact.push(*segment);
            }
        }
        self.session.verified.borrow_mut().log = Some(after.max(timeline.last_logged()));
        Ok(intact)
    }

    async fn prune(&mut self, verified: &[Segment]) -> Result<(), Error> {
        let _exclusive = self.session.deletions.lock().await;
        // These were joined one pass ago, so a restore that had planned with them has finished.
        for (cover, covered) in retention::superseded(&self.timeline()) {
            if self.segment_is_intact(&cover).await? {
                self.delete(&covered.iter().map(|segment| segment.name.path()).collect::<Vec<_>>()).await?;
            }
        }
        let cutoff =
            self.service.environment.wall_clock().saturating_sub(signed(self.service.settings.retention));
        if let Some(expired) = retention::expired(&self.timeline(), cutoff) {
            let mut is_intact = self.base_is_intact(&expired.base).await?;
            for segment in &expired.segments {
                is_intact &= self.segment_is_intact(segment).await?;
            }
            if is_intact {
                self.delete(&expired.paths).await?;
                tracing::info!(objects = expired.paths.len(), earliest = %expired.base.manifest.point, "expired objects deleted");
            }
        }
        self.delete(&retention::abandoned(&self.timeline())).await?;
        let remaining = self.timeline().segments;
        self.join(verified.iter().filter(|segment| remaining.binary_search(segment).is_ok())).await
    }

    /// Writes runs of small segments again as large ones, which shortens listings and restores.
    async fn join(&self, segments: impl Iterator<Item = &Segment>) -> Result<(), Error> {
        let (mut joined, mut parts) = (SegmentBuilder::default(), 0);
        for segment in segments {
            if joined.is_full() || joined.name().is_some_and(|name| segment.name.first > name.last + 1) {
                self.store_joined(std::mem::take(&mut joined), std::mem::take(&mut parts)).await?;
            }
            let last = joined.name().map(|name| name.last);
            let revisions =
                self.store.read_segment(&self.session.id, segment.name, &self.service.identity).await?;
            for revision in revisions.iter().filter(|revision| Some(revision.number) > last) {
                joined.push(revision);
            }
            parts += usize::from(Some(segment.name.last) > last);
        }
        self.store_joined(joined, parts).await
    }

    async fn store_joined(&self, mut joined: SegmentBuilder, parts: usize) -> Result<(), Error> {
        let is_stored = |name| self.session.timeline.borrow().segments.iter().any(|it| it.name == name);
        if parts > 1
            && !joined.name().is_some_and(is_stored)
            && let Some(sealed) = joined.seal(&self.service.identity)?
        {
            let segment = self.store.write_segment(&self.session.id, &sealed).await?;
            self.service.uploaded();
            self.session.change_timeline(|timeline| timeline.add_segment(segment));
        }
        Ok(())
    }

    async fn delete(&self, paths: &[String]) -> Result<(), Error> {
        // Forgotten first: if a delete fails, the next listing finds the object again.
        self.session.change_timeline(|timeline| timeline.remove(paths));
        Ok(self.store.delete(&self.session.id, paths).await?)
    }

    async fn base_is_intact(&mut self, base: &Base) -> Result<bool, Error> {
        let read = self.store.verify_base(&self.session.id, base, &self.service.identity).await;
        self.is_intact(&base.name.data_path(), read).await
    }

    async fn segment_is_intact(&mut self, segment: &Segment) -> Result<bool, Error> {
        let read = self.store.read_segment(&self.session.id, segment.name, &self.service.identity).await;
        self.is_intact(&segment.name.path(), read.map(drop)).await
    }

    /// Marks a damaged object, so that listings show the gap and a new base closes it.
    async fn is_intact(&mut self, path: &str, read: Result<(), StoreError>) -> Result<bool, Error> {
        let Err(error @ StoreError::Damaged { .. }) = &read else { return Ok(read.map(|()| true)?) };
        self.report(error.to_string());
        self.store.mark_damaged(&self.session.id, path, error).await?;
        self.session.change_timeline(|timeline| timeline.add_damaged(path));
        Ok(false)
    }

    fn report(&mut self, damage: String) {
        tracing::error!(damage, "verification failed");
        self.found.push(damage);
    }
}
