//! Compares the store with what the service has written, and marks what is lost or damaged.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hasher as _};

use time::OffsetDateTime;

use crate::service::error::Error;
use crate::service::session::{Damage, Session};
use crate::service::state::{Service, signed};
use crate::store::{Base, BundleCopies, BundleName, Segment, Store, StoreError, Timeline, retention};

/// Every object is read again within this many rounds, which is a day by default.
const ROUNDS_PER_CYCLE: u64 = 24;
/// A round ends after this many findings, which bounds its memory and its log lines.
const MAX_FINDINGS: usize = 100;

/// The result of [`verify_all`].
pub(crate) struct Report {
    /// The findings, for the operator.
    pub(crate) text: String,
    pub(crate) is_intact: bool,
}

/// Reads every object of the timeline, and excludes the damaged ones.
pub(crate) async fn verify_all(service: &Service, session: &Session) -> Result<Report, Error> {
    let mut verifier = Verifier::new(service, session)?;
    verifier.refresh(|_, _| ()).await?;
    let mut report = verifier.found.clone();

    let _exclusive = session.deletions.lock().await;
    let timeline = session.timeline.borrow().clone();
    let verification = verifier.store.verify(&timeline, &session.identity).await?;
    // Reports and excludes each damaged object. Any other failure ends the verification.
    for (path, error) in &verification.failures {
        verifier.record_read(path, Err(error.clone())).await?;
    }

    report.push(verification.to_string());
    let is_intact = verifier.found.is_empty() && verification.is_intact();
    verifier.finish();
    Ok(Report { text: report.join("\n"), is_intact })
}

/// Reads objects back, and reports each failure at once.
pub(crate) struct Verifier<'a> {
    pub(crate) service: &'a Service,
    pub(crate) session: &'a Session,
    pub(crate) store: Store,
    /// The descriptions of all damage that this verifier has found.
    found: Vec<String>,
    /// Whether a failed read counts as damage of the object.
    skips_unreadable: bool,
}

impl<'a> Verifier<'a> {
    pub(crate) fn new(service: &'a Service, session: &'a Session) -> Result<Self, Error> {
        Ok(Self { service, session, store: service.store()?, found: Vec::new(), skips_unreadable: false })
    }

    /// Reads the objects that were modified from `since` on, and this round's share of the others.
    pub(crate) async fn round(
        mut self,
        number: u64,
        since: OffsetDateTime,
        skips_unreadable: bool,
    ) -> Result<(), Error> {
        self.skips_unreadable = skips_unreadable;

        let mut modified = HashSet::new();
        self.refresh(|path, time| {
            if time >= since {
                modified.insert(hash(path));
            }
        })
        .await?;

        let due = DueObjects { round: number, modified };
        let timeline = &self.session.timeline;
        let bases: Vec<_> =
            timeline.borrow().bases.iter().filter(|it| due.contains(&it.name.data_path())).cloned().collect();
        let segments: Vec<_> =
            timeline.borrow().segments.iter().filter(|it| due.contains(&it.name.path())).copied().collect();

        // The latest state matters most.
        for base in bases.iter().rev() {
            self.verify_base(base).await?;
        }
        for segment in segments.iter().rev() {
            let is_intact = self.verify_segment(segment).await?;
            if !is_intact && self.is_exhausted() {
                break;
            }
        }

        self.finish();
        Ok(())
    }

    /// Lists the timeline, and reads its key bundles. Repairs a bundle that has one intact copy.
    /// `visit` receives the path and the modification time of each listed object.
    pub(crate) async fn refresh(&mut self, visit: impl FnMut(&str, OffsetDateTime)) -> Result<(), Error> {
        let _exclusive = (self.session.bases.lock().await, self.session.deletions.lock().await);
        self.reload_timeline(visit).await?;

        let bundles = self.session.timeline.borrow().bundles.clone();
        for name in &bundles {
            match self.store.verify_bundle(&self.session.id, name).await {
                Ok(BundleCopies::BothIntact) => {}
                Ok(BundleCopies::OneLost(error)) => self.repair_bundle(name, &error).await?,
                Err(error) if error.lost_path().is_some() => self.exclude(&name.path(), &error).await?,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Replaces the copy of a key bundle that `error` names with the other copy.
    async fn repair_bundle(&mut self, name: &BundleName, error: &StoreError) -> Result<(), Error> {
        let path = error.lost_path().unwrap_or_default();
        let repair = format!("{path} was missing or damaged, and is replaced from its other copy");
        // A crash between the two writes leaves no second copy, and is no fault of the store.
        if matches!(error, StoreError::Missing { .. }) && path != name.path() {
            tracing::warn!("{repair}");
        } else {
            self.report(repair);
        }

        let bundle = self.store.read_bundle(&self.session.id, name).await?;
        Ok(self.store.write_bundle(&self.session.id, name, bundle.into()).await?)
    }

    /// Replaces what the session knows with what the store has.
    async fn reload_timeline(&mut self, visit: impl FnMut(&str, OffsetDateTime)) -> Result<(), Error> {
        let info = self.session.timeline.borrow().info.clone();
        let last_logged = self.session.timeline.borrow().last_logged();
        let last_checkpoint = self.session.timeline.borrow().checkpoints.last().copied();
        let mut listed = self.store.scan(info, visit).await?;

        let cutoff = self.service.time().latest.saturating_sub(signed(self.service.settings.retention));
        let mut has_loss = false;
        self.session.change_timeline(|known| {
            // Uploads go on during the listing, which may or may not show them.
            for segment in known.segments.iter().filter(|it| it.name.last > last_logged) {
                listed.add_segment(*segment);
            }
            for later in known.checkpoints.iter().filter(|it| last_checkpoint.is_none_or(|last| **it > last))
            {
                listed.add_checkpoint(*later);
            }

            // A second writer may have deleted what has expired, so only objects from this base on
            // count as lost. Without such a base, all of them count.
            let oldest = retention::oldest_needed(known, cutoff);
            // A bundle that is not listed stays until a read has marked it as lost.
            for name in needed_bundles(known, oldest) {
                if !listed.is_damaged(&name.path()) {
                    listed.add_bundle(name);
                }
            }

            has_loss = is_lost(known, &listed, oldest);
            *known = listed;
        });

        if has_loss {
            let advice = "check its lifecycle rules and `pilothouse backup list`";
            self.report(format!("objects have disappeared from the store or have changed; {advice}"));
        }
        Ok(())
    }

    /// Reads a base back, and excludes it if it is damaged. Returns whether it is intact.
    pub(crate) async fn verify_base(&mut self, base: &Base) -> Result<bool, Error> {
        let read = self.store.verify_base(&self.session.id, base, &self.session.identity).await;
        self.record_read(&base.name.data_path(), read).await
    }

    /// Reads a segment back, and excludes it if it is damaged. Returns whether it is intact.
    pub(crate) async fn verify_segment(&mut self, segment: &Segment) -> Result<bool, Error> {
        let read = self.store.read_segment(&self.session.id, segment.name, &self.session.identity).await;
        self.record_read(&segment.name.path(), read.map(drop)).await
    }

    /// Reports and excludes the object at `path` if its `read` has found damage. Returns whether it is
    /// intact. A missing object is an error: the next listing shows whether a second writer has
    /// replaced it.
    pub(crate) async fn record_read(
        &mut self,
        path: &str,
        read: Result<(), StoreError>,
    ) -> Result<bool, Error> {
        match read {
            Ok(()) => return Ok(true),
            Err(error @ StoreError::Damaged { .. }) => self.exclude(path, &error).await?,
            // It gets no marker, because it may become readable again.
            Err(error @ StoreError::Request { .. }) if self.skips_unreadable => {
                self.report(error.to_string());
                self.session.change_timeline(|timeline| timeline.add_damaged(path));
            }
            Err(error) => return Err(error.into()),
        }
        Ok(false)
    }

    /// Marks an object, so that listings show the gap and a new base closes it.
    async fn exclude(&mut self, path: &str, error: &StoreError) -> Result<(), Error> {
        self.report(error.to_string());
        self.session.change_timeline(|timeline| timeline.add_damaged(path));
        Ok(self.store.mark_damaged(&self.session.id, path, error).await?)
    }

    /// Whether so much is damaged that the rest should wait for the next round.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.found.len() >= MAX_FINDINGS
    }

    fn report(&mut self, damage: String) {
        tracing::error!(damage, "verification failed");
        if self.found.is_empty() {
            self.session.verified.borrow_mut().failure =
                Some(Damage { description: damage.clone(), found_at: self.service.now() });
        }
        self.found.push(damage);
    }

    /// Records the verification as passed, unless it has found damage.
    fn finish(self) {
        if self.found.is_empty() {
            let mut verified = self.session.verified.borrow_mut();
            verified.at = Some(self.service.time().time);
            // A retry must not clear a failure before its alert can fire.
            let shown_for = signed(self.service.settings.verify_interval);
            verified.failure.take_if(|damage| self.service.now() - damage.found_at >= shown_for);
        }
    }
}

/// The objects that one round reads.
struct DueObjects {
    round: u64,
    /// The hashes of the paths of recently modified objects.
    modified: HashSet<u64>,
}

impl DueObjects {
    fn contains(&self, path: &str) -> bool {
        let hash = hash(path);
        let is_its_turn = hash % ROUNDS_PER_CYCLE == self.round % ROUNDS_PER_CYCLE;
        is_its_turn || self.modified.contains(&hash)
    }
}

/// Spreads the objects over the rounds of a cycle, and stands in for the path in a set.
fn hash(path: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(path.as_bytes());
    hasher.finish()
}

/// The intact and the damaged key bundles of the states from the base `oldest` on.
fn needed_bundles(known: &Timeline, oldest: Option<&Base>) -> impl Iterator<Item = BundleName> {
    let first = oldest.and_then(|base| known.bundle_at(base.name.start));
    known
        .bundles
        .iter()
        .cloned()
        .chain(known.damaged_bundles())
        .filter(move |it| first.is_none_or(|first| it >= first))
}

/// Whether `listed` lacks a base or a state that `known` has, from the base `oldest` on.
fn is_lost(known: &Timeline, listed: &Timeline, oldest: Option<&Base>) -> bool {
    let first = oldest.map_or(0, |base| base.manifest.point.revision);

    let mut needed_bases = known.bases.iter().filter(|base| oldest.is_none_or(|it| base.name >= it.name));
    if needed_bases.any(|base| !listed.bases.contains(base)) {
        return true;
    }

    let listed_ranges = listed.ranges();
    for range in known.ranges().iter().filter(|range| range.to.revision >= first) {
        let from = range.from.revision.max(first);
        if !listed_ranges.iter().any(|it| it.from.revision <= from && range.to.revision <= it.to.revision) {
            return true;
        }
    }

    let mut new_damage = listed.damaged.iter().filter(|damage| !known.damaged.contains(damage));
    new_damage.any(|(_, revision)| *revision >= first)
}
