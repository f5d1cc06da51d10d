//! Decides which objects of a timeline are no longer needed. No I/O.
//!
//! Each decision names the objects that replace the deleted ones. The caller reads those back
//! first, so that damage never removes the last usable copy. Intact key bundles are never deleted.

use time::{Duration, OffsetDateTime};

use crate::catalog::{Base, Segment, Timeline};
use crate::layout::{DAMAGED, ObjectName};

/// A snapshot without a manifest may still be in progress in a terminating Pod for this long.
const UNFINISHED_AGE: Duration = Duration::HOUR;

/// The objects before the retention period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expired {
    /// The oldest base that remains.
    pub base: Base,
    /// The segments without which that base cannot be restored.
    pub segments: Vec<Segment>,
    /// The paths to delete, in an order that keeps every listed base restorable.
    pub paths: Vec<String>,
}

/// Returns what can be deleted while every state from `cutoff` on stays restorable.
#[must_use]
pub fn expired(timeline: &Timeline, cutoff: OffsetDateTime) -> Option<Expired> {
    let is_usable = |base: &&Base| base.manifest.point.time <= cutoff && timeline.reach(base).is_some();
    let base = timeline.bases.iter().rfind(is_usable)?;
    let older = timeline.bases.iter().map(|it| it.name).filter(|name| *name < base.name);
    let mut paths: Vec<_> = older.flat_map(|name| [name.manifest_path(), name.data_path()]).collect();
    let logged = timeline.segments.iter().filter(|segment| segment.name.last <= base.name.start);
    paths.extend(logged.map(|segment| segment.name.path()));
    for (path, _) in timeline.damaged.iter().filter(|(_, revision)| *revision <= base.name.start) {
        match ObjectName::parse(path) {
            Some(ObjectName::BaseData(name) | ObjectName::BaseManifest(name)) => {
                paths.extend([name.manifest_path(), name.data_path()]);
            }
            Some(ObjectName::Segment(_)) => paths.push(path.clone()),
            // Until a later bundle covers the base, the marker keeps restores from using older keys.
            Some(ObjectName::Bundle(_)) if timeline.bundle_at(base.name.start).is_some() => {
                paths.push(path.clone());
            }
            _ => continue,
        }
        paths.push(format!("{path}{DAMAGED}"));
    }
    let mut segments = timeline.chain(base.name.start);
    segments.retain(|segment| segment.name.first <= base.manifest.point.revision);
    (!paths.is_empty()).then(|| Expired { base: base.clone(), segments, paths })
}

/// The paths of snapshots that were never completed, and that a later base has replaced.
#[must_use]
pub fn abandoned(timeline: &Timeline) -> Vec<String> {
    let Some(newest) = timeline.bases.last() else { return Vec::new() };
    let abandoned = timeline.unfinished.iter().filter(|name| newest.name.began - name.began > UNFINISHED_AGE);
    abandoned.map(crate::BaseName::data_path).collect()
}

/// Returns each segment that holds all revisions of other segments, together with those.
#[must_use]
pub fn superseded(timeline: &Timeline) -> Vec<(Segment, Vec<Segment>)> {
    let mut segments = timeline.segments.clone();
    segments.sort_by_key(|segment| (segment.name.first, std::cmp::Reverse(segment.name.last)));
    let mut groups: Vec<(Segment, Vec<Segment>)> = Vec::new();
    for segment in segments {
        match groups.last_mut() {
            Some((cover, covered)) if segment.name.last <= cover.name.last => covered.push(segment),
            _ => groups.push((segment, Vec::new())),
        }
    }
    groups.retain(|(_, covered)| !covered.is_empty());
    groups
}
