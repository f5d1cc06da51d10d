//! Decides which objects of a timeline are no longer needed. No I/O.
//!
//! Each decision names the objects that replace the deleted ones. The caller reads those back
//! first, so that damage never removes the last usable copy.

use std::collections::BTreeSet;

use time::{Duration, OffsetDateTime};

use crate::store::BaseName;
use crate::store::catalog::{Base, Segment, Timeline};
use crate::store::layout::{BundleName, Checkpoint, DAMAGED, ObjectName, TimelineInfo};

/// A snapshot without a manifest may still be in progress in a terminating Pod for this long.
const UNFINISHED_AGE: Duration = Duration::HOUR;
/// The most segments in one result, which bounds its memory. The next round deletes more.
const MAX_DELETES: usize = 20_000;

/// The objects before the retention period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Expired {
    /// The oldest base that remains.
    pub(crate) base: Base,
    /// The segments without which that base cannot be restored.
    pub(crate) segments: Vec<Segment>,
    /// The paths to delete, in an order that keeps every listed base restorable.
    pub(crate) paths: Vec<String>,
}

/// The newest restorable base that is certainly not later than `cutoff`.
pub(crate) fn oldest_needed(timeline: &Timeline, cutoff: OffsetDateTime) -> Option<&Base> {
    timeline
        .bases
        .iter()
        .rfind(|base| base.manifest.context.not_after <= cutoff && timeline.reach(base).is_some())
}

/// Returns what can be deleted while every state from `cutoff` on stays restorable. The log from
/// the revision `kept` on stays too.
pub(crate) fn expired(timeline: &Timeline, cutoff: OffsetDateTime, kept: i64) -> Option<Expired> {
    let base = oldest_needed(timeline, cutoff)?;
    let older = timeline.bases.iter().map(|it| it.name).filter(|name| *name < base.name);
    let mut paths: Vec<_> = older.flat_map(|name| [name.manifest_path(), name.data_path()]).collect();
    let logged =
        timeline.segments.iter().filter(|segment| segment.name.last <= base.name.start.min(kept - 1));
    paths.extend(logged.take(MAX_DELETES).map(|segment| segment.name.path()));
    let checkpoints = timeline.checkpoints.iter().filter(|it| it.revision < base.name.start);
    paths.extend(checkpoints.map(Checkpoint::path));
    let keys = timeline.bundle_at(base.name.start);
    // The daily copy of a bundle has an old revision, but a bucket may still lock it as a young object.
    let bundles = timeline.bundles.iter().take_while(|it| Some(*it) < keys && it.time <= cutoff);
    paths.extend(bundles.flat_map(BundleName::copies));
    for (path, _) in timeline.damaged.iter().filter(|(_, revision)| *revision <= base.name.start) {
        // Until a later bundle covers the base, a marker keeps restores from using older keys.
        if keys.is_some() || !matches!(ObjectName::parse(path), Some(ObjectName::Bundle(_))) {
            paths.extend(with_marker(path));
        }
    }
    let mut segments = timeline.chain(base.name.start);
    segments.retain(|segment| segment.name.first <= base.manifest.point.revision);
    (!paths.is_empty()).then(|| Expired { base: base.clone(), segments, paths })
}

/// The paths of incomplete snapshots and of checkpoints that later ones have replaced.
pub(crate) fn abandoned(timeline: &Timeline) -> Vec<String> {
    let is_replaced = |name: &&BaseName| {
        timeline.bases.last().is_some_and(|newest| newest.name.began - name.began > UNFINISHED_AGE)
    };
    let snapshots = timeline.unfinished.iter().filter(is_replaced).map(BaseName::data_path);
    let checkpoints = timeline.checkpoints.windows(2).filter(|pair| pair[0].revision == pair[1].revision);
    snapshots.chain(checkpoints.map(|pair| pair[0].path())).collect()
}

/// The earlier timelines whose data `current` continues, oldest first. `ancestors` are the IDs of
/// the timelines from which its cluster was restored.
///
/// The name alone is no proof: an empty reinstallation must not delete the only backup of the
/// cluster that had its name.
pub(crate) fn predecessors(
    current: &TimelineInfo,
    all: &[TimelineInfo],
    ancestors: &BTreeSet<String>,
) -> Vec<TimelineInfo> {
    let known: Vec<_> =
        ancestors.iter().filter_map(|id| TimelineInfo::parse(id)).chain([current.clone()]).collect();
    let is_predecessor = |info: &&TimelineInfo| {
        info.cluster == current.cluster
            && info.created < current.created
            && known.iter().any(|it| it.owner == info.owner && it.created >= info.created)
    };
    all.iter().filter(is_predecessor).cloned().collect()
}

/// All paths of `old`, if it had ended when `current` began. A timeline that went on belongs to a
/// control plane of which `current` is only a clone.
pub(crate) fn ended(old: &Timeline, current: &TimelineInfo) -> Vec<String> {
    if old.last_active() > Some(current.created) {
        return Vec::new();
    }
    let bases = old.bases.iter().map(|base| base.name).chain(old.unfinished.iter().copied());
    let mut paths: Vec<_> = bases.flat_map(|name| [name.manifest_path(), name.data_path()]).collect();
    paths.extend(old.segments.iter().take(MAX_DELETES).map(|segment| segment.name.path()));
    paths.extend(old.checkpoints.iter().map(Checkpoint::path));
    paths.extend(old.damaged.iter().flat_map(|(path, _)| with_marker(path)));
    paths.extend(old.bundles.iter().flat_map(BundleName::copies));
    paths
}

/// The paths that belong to a damaged object. The marker comes last.
fn with_marker(path: &str) -> Vec<String> {
    let mut paths = match ObjectName::parse(path) {
        Some(ObjectName::BaseData(name) | ObjectName::BaseManifest(name)) => {
            vec![name.manifest_path(), name.data_path()]
        }
        Some(ObjectName::Bundle(name)) => name.copies().into(),
        _ => vec![path.to_owned()],
    };
    paths.push(format!("{path}{DAMAGED}"));
    paths
}
