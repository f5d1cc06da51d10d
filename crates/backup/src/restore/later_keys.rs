//! Decides which revocations and rotations of other timelines a restore keeps. No I/O.

use time::OffsetDateTime;

use crate::store::Timeline;

/// The maximum number of later timelines whose keys a restore reads. The keys of a timeline take
/// about 20 kB of the restore ConfigMap, which holds 1 MiB. Each restore passes the rotations on,
/// so the newest timelines have all of them.
const MAX_LATER_TIMELINES: usize = 16;

/// The facts of a [`Timeline`] that the decision depends on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Summary<'a> {
    cluster: &'a str,
    lineage: &'a str,
    owner: u64,
    created: OffsetDateTime,
    last_active: Option<OffsetDateTime>,
    admin_kubeconfig: u64,
}

impl<'a> Summary<'a> {
    pub(super) fn of(timeline: &'a Timeline) -> Self {
        Self {
            cluster: &timeline.info.cluster,
            lineage: &timeline.lineage,
            owner: timeline.info.owner,
            created: timeline.info.created,
            last_active: timeline.last_active(),
            admin_kubeconfig: timeline.admin_kubeconfig(),
        }
    }

    /// Whether the timeline belongs to the restored cluster, under its old name or under `new_name`.
    /// Another lineage means another cluster, even under the same name.
    fn is_related_to(&self, restored: Summary<'_>, new_name: &str) -> bool {
        let has_name = self.cluster == new_name || self.cluster == restored.cluster;
        has_name && self.lineage == restored.lineage
    }

    /// Whether the control plane of `restored` began this timeline, and then went back to `restored`, as in
    /// a rollback. This timeline then has the older keys and settings.
    fn was_left_for(&self, restored: Summary<'_>) -> bool {
        self.owner == restored.owner && self.last_active.is_some() && self.last_active < restored.last_active
    }

    /// See [`Timeline::runs_beside`].
    fn runs_beside(&self, later: Summary<'_>) -> bool {
        self.owner != later.owner && self.last_active.is_some_and(|last| last > later.created)
    }
}

/// How a later timeline relates to the restored one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// It began after all earlier timelines had stopped. Nodes may depend on its keys.
    Successor,
    /// It began while an earlier timeline still ran, as a drill does. It has no nodes, so its keys are
    /// not used.
    Concurrent,
}

#[derive(Debug)]
pub(super) struct Decision {
    /// The lowest admin kubeconfig number that undoes no revocation.
    pub(super) admin_kubeconfig: u64,
    /// The later timelines, oldest first, each as its index in the input.
    pub(super) later: Vec<(usize, Relation)>,
}

/// A timeline that is related to the restored one, or that timeline itself.
struct Related<'a> {
    /// Its index in the input of [`decide`].
    input_index: usize,
    timeline: Summary<'a>,
}

/// Decides for a restore of `restored` into the control plane `name`. `timelines` are those of the
/// source's store and of that control plane's own store, and include `restored`.
pub(super) fn decide(restored: Summary<'_>, name: &str, timelines: &[Summary<'_>]) -> Decision {
    let related: Vec<_> = timelines
        .iter()
        .enumerate()
        .map(|(input_index, &timeline)| Related { input_index, timeline })
        .filter(|it| it.timeline.is_related_to(restored, name))
        .collect();

    // Revocations count from all of them, and rotations only from the later ones.
    let admin_kubeconfig =
        related.iter().map(|it| it.timeline.admin_kubeconfig).fold(restored.admin_kubeconfig, u64::max);

    let mut since_restored: Vec<_> =
        related.into_iter().filter(|it| it.timeline.created >= restored.created).collect();
    since_restored.retain(|it| !it.timeline.was_left_for(restored));
    since_restored.sort_by_key(|it| it.timeline.created);

    // The oldest is the restored timeline itself, so at least that one is skipped.
    let skipped = since_restored.len().saturating_sub(MAX_LATER_TIMELINES).max(1);
    let mut later = Vec::new();
    for (earlier_count, entry) in since_restored.iter().enumerate().skip(skipped) {
        let earlier = &since_restored[..earlier_count];
        later.push((entry.input_index, relation(entry.timeline, earlier)));
    }
    Decision { admin_kubeconfig, later }
}

/// How `timeline` relates to the timelines that began before it.
fn relation(timeline: Summary<'_>, earlier: &[Related<'_>]) -> Relation {
    if earlier.iter().any(|it| it.timeline.runs_beside(timeline)) {
        Relation::Concurrent
    } else {
        Relation::Successor
    }
}

#[cfg(test)]
mod tests {
    use super::Relation::{Concurrent, Successor};
    use super::*;

    fn ran(cluster: &str, from: i64, until: i64) -> Summary<'_> {
        let at = |seconds| OffsetDateTime::from_unix_timestamp(seconds).unwrap();
        Summary {
            cluster,
            lineage: "",
            owner: from.unsigned_abs(),
            created: at(from),
            last_active: Some(at(until)),
            admin_kubeconfig: 1,
        }
    }

    /// Restores a timeline of `source`, which ran from 10 to 20 and has the index 0, into `target`.
    fn decide_with(others: &[Summary<'_>]) -> Decision {
        let restored = ran("source", 10, 20);
        decide(restored, "target", &[&[restored], others].concat())
    }

    #[test]
    fn only_successors_pass_on_their_keys() {
        let successor = ran("source", 20, 30);
        for (case, others, expected) in [
            ("no other timeline", vec![], vec![]),
            ("an earlier timeline", vec![ran("source", 0, 10)], vec![]),
            ("a restore in place", vec![successor], vec![(1, Successor)]),
            ("a move to the target", vec![ran("target", 25, 30)], vec![(1, Successor)]),
            (
                "a successor without data",
                vec![Summary { last_active: None, ..successor }],
                vec![(1, Successor)],
            ),
            ("another control plane", vec![ran("other", 25, 30)], vec![]),
            (
                "a new key during a rollout",
                vec![Summary { owner: 10, ..ran("source", 15, 30) }],
                vec![(1, Successor)],
            ),
            ("a rollout that was rolled back", vec![Summary { owner: 10, ..ran("source", 15, 16) }], vec![]),
            ("a new cluster with the same name", vec![Summary { lineage: "other", ..successor }], vec![]),
            ("a drill", vec![ran("target", 15, 30)], vec![(1, Concurrent)]),
            (
                "a drill of the successor, listed first",
                vec![ran("target", 25, 28), successor],
                vec![(2, Successor), (1, Concurrent)],
            ),
        ] {
            assert_eq!(decide_with(&others).later, expected, "{case}");
        }
    }

    #[test]
    fn revocations_of_every_related_timeline_are_kept() {
        for (other, expected) in [
            (ran("source", 0, 10), 7),
            (ran("target", 15, 30), 7),
            (ran("other", 20, 30), 1),
            (Summary { lineage: "other", ..ran("source", 20, 30) }, 1),
        ] {
            let decision = decide_with(&[Summary { admin_kubeconfig: 7, ..other }]);
            assert_eq!(decision.admin_kubeconfig, expected, "{other:?}");
        }
    }

    #[test]
    fn only_the_newest_timelines_are_read() {
        let others: Vec<_> = (20..40).map(|start| ran("source", start, start + 1)).collect();
        let expected: Vec<_> = (5..=20).map(|index| (index, Successor)).collect();
        assert_eq!(decide_with(&others).later, expected);
    }
}
