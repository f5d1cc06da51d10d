//! Chooses the base and the segments that restore a target. No I/O.

use supervisor_runtime::config::{AcceptedChanges, Loss};
use time::OffsetDateTime;

use crate::store::catalog::{Base, Catalog, Gap, Point, Segment, Timeline};
use crate::store::history::{History, Nearest};
use crate::store::layout::rfc3339;
use crate::store::target::Target;

/// The objects that restore a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The timeline that holds them.
    pub timeline: Timeline,
    /// The newest base that is not after the target.
    pub base: Base,
    /// The log from the base to the target, oldest first. The last segment may go beyond it.
    pub segments: Vec<Segment>,
    /// The target.
    pub target: Target,
}

impl Plan {
    /// Whether the state at the target contains the revision at `point`.
    ///
    /// Revisions up to the base's point count whatever their time, because the snapshot may already
    /// contain them.
    pub(crate) fn includes(&self, point: Point) -> bool {
        point.revision <= self.base.manifest.point.revision || !self.target.is_before(point)
    }
}

/// The target cannot be restored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the fields")]
pub enum PlanError {
    /// The store holds no backup.
    #[error("the store holds no backup; check the bucket and the prefix")]
    Empty,
    /// No timeline has the given name.
    #[error("the store has no cluster or timeline named {given}; it has: {known}")]
    UnknownSource { given: String, known: String },
    /// Several clusters write to the prefix, and none was selected.
    #[error("the store holds backups of several clusters; select one of: {known}")]
    Ambiguous { known: String },
    /// The timelines of one name are not a single history.
    #[error(
        "several histories of this cluster could be meant; set `restore.cluster` or --cluster to one timeline: {known}"
    )]
    AmbiguousTimeline { known: String },
    /// A restore in place would read the data of another installation without being told to.
    #[error(
        "only timeline {timeline} has that state, and another installation wrote it; if that was this \
         control plane before a restore or a move, pass it with --timeline"
    )]
    OtherInstallation { timeline: String },
    /// etcd-backup received the changes around the target late.
    #[error(
        "the state at {target} is unknown, because the backup was behind; revision {revision} is an \
         earlier state, so restore that revision or choose another time"
    )]
    Behind { target: Target, revision: i64 },
    /// The times around the target are unreliable.
    #[error(
        "the state at {target} is unknown, because the clocks of the node and the store disagreed; \
         choose another time, or give a revision (revision {revision} is near, but may be later)"
    )]
    WrongClock { target: Target, revision: i64 },
    /// The restore would drop the work of another timeline.
    #[error(
        "this restore reads timeline {selected}, and would drop all work in timeline {other}. To keep that \
         work, restore its latest state: remove restore.time and restore.revision, and set restore.cluster \
         to {other}. If you do not need that work, as after an empty reinstall, add {} to acceptedChanges",
        Loss::Timeline.entry(.other)
    )]
    DropsWork { selected: String, other: String },
    /// The timeline has no base that can be restored.
    #[error(
        "timeline {timeline} has no usable base with a key bundle; recover its objects, \
         or look for another timeline with \
         `pilothouse backup list`"
    )]
    NoBase { timeline: String },
    /// The target is before the first base.
    #[error("{target} is before the first base; the earliest restorable state is {earliest}")]
    BeforeStart { target: Target, earliest: Point },
    /// The target is inside a gap.
    #[error("{target} is inside a gap; the nearest restorable states are {} and {}", gap.after, gap.before)]
    InGap { target: Target, gap: Gap },
    /// The target is later than everything that can be restored.
    #[error("{target} is after the end of the backup; the latest restorable state is {latest}")]
    AfterEnd { target: Target, latest: Point },
    /// The latest state was requested, but objects before it are missing or damaged.
    #[error(
        "the backup goes on to revision {known}, but objects after {latest} are missing or damaged; \
         to accept the loss, restore to revision {}",
        latest.revision
    )]
    Incomplete { latest: Point, known: i64 },
}

impl PlanError {
    /// Explains why none of the ranges of `history` holds `target`. `None` if it has no range.
    fn outside(history: &History<'_>, target: Target) -> Option<Self> {
        let Nearest { earlier, later } = history.nearest(target);
        match (earlier, later) {
            (Some(after), Some(before)) => Some(Self::InGap { target, gap: Gap { after, before } }),
            (Some(latest), None) => Some(Self::AfterEnd { target, latest }),
            (None, Some(earliest)) => Some(Self::BeforeStart { target, earliest }),
            (None, None) => None,
        }
    }

    /// Whether no usable base exists at or before the target, so that an earlier timeline may hold it.
    fn is_before_any_base(&self) -> bool {
        matches!(self, Self::BeforeStart { .. } | Self::NoBase { .. } | Self::Empty)
    }
}

impl Catalog {
    /// The timelines of one cluster, oldest first. `source` is a cluster name or a timeline ID.
    /// Without a `source`, the store must hold only one cluster.
    pub fn select(&self, source: Option<&str>) -> Result<Vec<&Timeline>, PlanError> {
        let with_data = self.timelines.iter().filter(|timeline| timeline.has_data());
        let mut clusters: Vec<_> = with_data.clone().map(|timeline| timeline.info.cluster.as_str()).collect();
        clusters.sort_unstable();
        clusters.dedup();
        if clusters.is_empty() {
            return Err(PlanError::Empty);
        }
        let known = clusters.join(", ");

        let Some(given) = source else {
            if clusters.len() > 1 {
                return Err(PlanError::Ambiguous { known });
            }
            return Ok(with_data.collect());
        };

        let selected: Vec<_> = with_data.filter(|it| given == it.id || given == it.info.cluster).collect();
        if selected.is_empty() {
            return Err(PlanError::UnknownSource { given: given.to_owned(), known });
        }
        Ok(selected)
    }

    /// Plans the restore of `target` from the newest selected timeline that holds it.
    ///
    /// [`Target::Latest`] considers only the newest timeline, so that it never returns to an
    /// abandoned history unnoticed. The plan is rejected if an older timeline could be meant.
    pub fn plan(&self, source: Option<&str>, target: Target) -> Result<Plan, PlanError> {
        let selected = self.select(source)?;
        // A timeline with another lineage is another cluster's, whatever times its names claim.
        let has_several_lineages = selected.array_windows().any(|[one, next]| one.lineage != next.lineage);

        let mut newest_error = None;
        for (index, &timeline) in selected.iter().enumerate().rev() {
            let plan = match timeline.plan(target) {
                Ok(plan) => plan,
                Err(error) if target == Target::Latest => return Err(error),
                Err(error) => {
                    newest_error.get_or_insert(error);
                    continue;
                }
            };

            let older = &selected[..index];
            if has_several_lineages || older.iter().any(|it| it.competes_with(timeline, target)) {
                let known: Vec<_> = selected.iter().copied().map(Timeline::describe).collect();
                return Err(PlanError::AmbiguousTimeline { known: known.join("; ") });
            }
            return Ok(plan);
        }

        // The nearest restorable states may be in different timelines.
        Err(PlanError::outside(&History::new(selected), target).or(newest_error).unwrap_or(PlanError::Empty))
    }

    /// Plans a restore in place of the control plane `cluster`, whose timelines have this `owner`.
    ///
    /// The timeline of another owner may come from a rehearsal, a trial restore under the same name
    /// that has other data for the same times. Such a timeline is therefore used only if the target
    /// is a revision, and that revision is from before the control plane's own backup.
    pub(crate) fn plan_own(&self, cluster: &str, owner: u64, target: Target) -> Result<Plan, PlanError> {
        let timelines = self.timelines.iter().filter(|it| it.info.owner == owner).cloned().collect();
        let own = Self { timelines };
        match own.plan(Some(cluster), target) {
            Err(error) if error.is_before_any_base() => {}
            planned => return planned,
        }

        let plan = self.plan(Some(cluster), target)?;
        if matches!(target, Target::Revision(_)) {
            return Ok(plan);
        }
        Err(PlanError::OtherInstallation { timeline: plan.timeline.id })
    }

    /// The timeline with the latest work of the control plane `cluster`. That is the newest with data, unless
    /// its writer has gone back to an older one, as after a rollback of etcd-backup.
    pub fn newest(&self, cluster: &str) -> Option<&Timeline> {
        let newest = self.timelines.iter().rfind(|it| it.info.cluster == cluster && it.has_data())?;
        let has_outlasted = |older: &&Timeline| {
            older.has_history_of(newest)
                && older.last_active() > newest.last_active()
                && older.highest_revision() > newest.highest_revision()
        };
        self.timelines.iter().rfind(has_outlasted).or(Some(newest))
    }
}

impl Timeline {
    /// Rejects a restore of this timeline that would drop the work in one of the `current` timelines.
    /// `source` is the cluster name or timeline ID that the operator gave.
    ///
    /// To allow the loss, `accepted` must name the newest dropped timeline. The restore begins a newer
    /// one, so an entry that stays in the values does not apply to the next restore.
    pub(crate) fn check_replaces<'a>(
        &self,
        current: impl IntoIterator<Item = &'a Self>,
        source: Option<&str>,
        target: Target,
        accepted: &AcceptedChanges,
    ) -> Result<(), PlanError> {
        // A new key divides one history into two timelines. An operator who names a point in that history
        // means to drop what follows it, as within one timeline.
        let is_dropped = |other: &Self| target == Target::Latest || !other.has_history_of(self);

        // An operator can name this timeline only after it has begun, as for a move back. That
        // choice already passes over the timelines that had ended by then.
        let is_named = source == Some(&self.id);
        let newest_dropped = current
            .into_iter()
            .filter(|other| other.id != self.id)
            .filter(|other| is_dropped(other))
            .filter(|other| !(is_named && other.ended_before(self.info.created)))
            .max_by_key(|other| other.info.created);

        match newest_dropped {
            Some(other) if !accepted.allows(Loss::Timeline, &other.id) => Err(PlanError::DropsWork {
                selected: self.id.clone(),
                other: other.id.escape_debug().to_string(),
            }),
            _ => Ok(()),
        }
    }

    /// Whether the timeline began before `time`, and has not been active since.
    fn ended_before(&self, time: OffsetDateTime) -> bool {
        self.info.created < time && self.last_active().is_none_or(|active| active < time)
    }

    /// Whether `target` could mean this timeline although a `newer` one holds it.
    ///
    /// A revision is ambiguous if both timelines hold it. Other targets are ambiguous unless
    /// `newer` looks like a restore of this timeline, which begins after its source has ended, and
    /// at a higher revision. A rehearsal under the same name begins while its source still runs.
    fn competes_with(&self, newer: &Self, target: Target) -> bool {
        if matches!(target, Target::Revision(_)) {
            return self.plan(target).is_ok();
        }
        self.runs_beside(&newer.info) || self.highest_revision() > newer.highest_revision()
    }

    fn describe(&self) -> String {
        let end = self.ranges().pop().map_or("not restorable".to_owned(), |it| format!("ends {}", it.to));
        format!("{}, created {}, {end}", self.id.escape_debug(), rfc3339(self.info.created))
    }

    /// Plans the restore of `target` from this timeline.
    pub fn plan(&self, target: Target) -> Result<Plan, PlanError> {
        self.check_restorable(target)?;

        let base = self
            .bases
            .iter()
            .rfind(|base| !target.is_before(base.manifest.point) && self.reach(base).is_some())
            .ok_or_else(|| self.no_base())?;
        let mut plan = Plan { timeline: self.clone(), base: base.clone(), segments: Vec::new(), target };

        // The snapshot's own revision lies somewhere between `name.start` and the manifest's point,
        // so the log is applied from the earlier of the two.
        let mut next = base.name.start + 1;
        for segment in self.chain(base.name.start) {
            if !plan.includes(Point { revision: next, time: segment.name.from }) {
                break;
            }
            next = segment.name.last + 1;
            plan.segments.push(segment);
        }
        Ok(plan)
    }

    /// Checks that one of the restorable periods holds `target`.
    fn check_restorable(&self, target: Target) -> Result<(), PlanError> {
        let ranges = self.ranges();
        if target == Target::Latest {
            let latest = ranges.last().ok_or_else(|| self.no_base())?.to;
            let known = self.expected_revision();
            if known > latest.revision {
                return Err(PlanError::Incomplete { latest, known });
            }
        }

        if ranges.iter().any(|range| !target.is_before(range.from) && !target.is_after(range.to)) {
            return Ok(());
        }
        Err(PlanError::outside(&History::new([self]), target).unwrap_or_else(|| self.no_base()))
    }

    fn no_base(&self) -> PlanError {
        PlanError::NoBase { timeline: self.id.clone() }
    }
}
