//! Decides which outdated etcd Pods to replace while no member serves (`docs/design/etcd.md#rollback`).
//! No I/O.
//!
//! The leader drives a rollout. If a wrong template keeps etcd from starting, there is no leader, and the
//! Pods would keep that template after a rollback. Such Pods are *stranded*.

use std::collections::BTreeMap;

/// How many observations must find a Pod stranded. A normal start or a single crash is over sooner.
const CONFIRMATIONS: u32 = 3;

/// One observation of etcd's StatefulSet.
#[derive(Debug, Clone)]
pub struct View {
    /// The StatefulSet's update revision.
    pub revision: String,
    /// The desired number of Pods.
    pub replicas: usize,
    /// Whether the cluster record exists. It is written before the first member starts.
    pub is_bootstrapped: bool,
    /// The existing Pods.
    pub pods: Vec<MemberPod>,
}

/// The Pod of a member.
#[derive(Debug, Clone)]
pub struct MemberPod {
    /// The Pod's name.
    pub name: String,
    /// The Pod's UID.
    pub uid: String,
    /// The StatefulSet revision that the Pod was created from.
    pub revision: String,
    /// Whether the Pod is being deleted.
    pub terminating: bool,
    /// Whether the Pod has ever been Ready, which proves that its template can work.
    pub was_ready: bool,
    /// Whether the member's data is deleted with the Pod.
    pub ephemeral: bool,
    /// What the member does now.
    pub activity: Activity,
}

/// What a member does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// The member is ready, so etcd has a leader.
    Serving,
    /// The member works on a recovery or a restore.
    Recovering,
    /// The supervisor responds. The member is starting, or waits for others.
    Waiting,
    /// etcd or its supervisor has exited with an error, and does not run now.
    Crashed,
    /// The supervisor has not started or cannot be reached.
    Unresponsive,
}

/// Counts how often each Pod was found stranded. Create a new planner when etcd serves.
#[derive(Debug, Default)]
pub struct Planner {
    revision: String,
    /// By the Pod's UID. The observations need not be consecutive, because a crashing etcd runs at times.
    counts: BTreeMap<String, u32>,
}

impl Planner {
    /// Returns the Pods to delete now. Call it at intervals of some seconds.
    pub fn plan<'a>(&mut self, view: &'a View) -> Vec<&'a MemberPod> {
        let serves = view.pods.iter().any(|pod| pod.activity == Activity::Serving);
        let recovers = view.pods.iter().any(|pod| pod.activity == Activity::Recovering);
        if serves || self.revision != view.revision {
            *self = Self { revision: view.revision.clone(), counts: BTreeMap::new() };
        }
        if serves || recovers {
            return Vec::new();
        }

        let confirmed = self.count_stranded(view);
        let (proven, unproven): (Vec<_>, Vec<_>) = confirmed.into_iter().partition(|pod| pod.was_ready);
        // Pods that were never Ready go first, and all at once.
        if !unproven.is_empty() {
            return unproven;
        }

        // The new template may be the wrong one. Pods that have worked are therefore replaced one at a
        // time, each after the earlier replacements have started.
        if !updated_pods_run(view) {
            return Vec::new();
        }
        proven.into_iter().take(1).collect()
    }

    /// Counts this observation, and returns the Pods that were found stranded often enough.
    fn count_stranded<'a>(&mut self, view: &'a View) -> Vec<&'a MemberPod> {
        let mut confirmed = Vec::new();
        for pod in view.pods.iter().filter(|pod| is_stranded(view, pod)) {
            let count = self.counts.entry(pod.uid.clone()).or_default();
            *count = count.saturating_add(1);
            if *count >= CONFIRMATIONS {
                confirmed.push(pod);
            }
        }
        confirmed
    }
}

/// Whether `pod` is outdated and broken, and can be deleted without a loss of data.
fn is_stranded(view: &View, pod: &MemberPod) -> bool {
    // Without a quorum, no copy of the data may be deleted (`docs/design/etcd.md#last-copy`).
    let holds_a_copy = pod.ephemeral && (view.is_bootstrapped || pod.was_ready);
    let is_broken = !pod.was_ready || pod.activity == Activity::Crashed;
    pod.revision != view.revision && !pod.terminating && is_broken && !holds_a_copy
}

/// Whether every earlier replacement has been created and has started.
fn updated_pods_run(view: &View) -> bool {
    let runs_if_updated =
        |pod: &MemberPod| pod.revision != view.revision || pod.activity == Activity::Waiting;
    view.pods.len() >= view.replicas && view.pods.iter().all(|pod| !pod.terminating && runs_if_updated(pod))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::Activity::{Crashed, Recovering, Serving, Unresponsive, Waiting};
    use super::*;

    fn views(activities: &'static [Activity]) -> impl Strategy<Value = View> {
        let pod =
            (select(&["old", "new"][..]), any::<[bool; 2]>(), prop::bool::weighted(0.1), select(activities));
        (prop::collection::vec(pod, 1..=5), any::<bool>()).prop_map(|(drawn, is_bootstrapped)| {
            let mut pods = Vec::new();
            for (revision, [was_ready, ephemeral], terminating, activity) in drawn {
                let (name, revision) = (format!("etcd-{}", pods.len()), revision.to_owned());
                pods.push(MemberPod {
                    uid: name.clone(),
                    name,
                    revision,
                    terminating,
                    was_ready,
                    ephemeral,
                    activity,
                });
            }
            View { revision: "new".to_owned(), replicas: pods.len(), is_bootstrapped, pods }
        })
    }

    /// Runs the planner until it is done. Each new Pod has the activity `outcome`. Returns the deleted Pods.
    fn run(view: &mut View, outcome: Activity) -> Vec<MemberPod> {
        let (mut planner, mut deleted) = (Planner::default(), Vec::new());
        for round in 1..20 {
            let uids: Vec<_> = planner.plan(view).iter().map(|pod| pod.uid.clone()).collect();
            assert!(uids.is_empty() || round >= CONFIRMATIONS);
            for pod in view.pods.iter_mut().filter(|pod| uids.contains(&pod.uid)) {
                deleted.push(pod.clone());
                (pod.revision, pod.was_ready, pod.activity) = (view.revision.clone(), false, outcome);
            }
        }
        deleted
    }

    proptest! {
        #![proptest_config(crate::proptest_config::config(1024))]

        #[test]
        fn a_wrong_template_costs_no_data_and_at_most_one_crashed_member(
            mut view in views(&[Serving, Recovering, Waiting, Crashed, Crashed, Crashed, Unresponsive]),
            outcome in select(&[Crashed, Unresponsive][..]),
        ) {
            let is_busy = view.pods.iter().any(|pod| matches!(pod.activity, Serving | Recovering));
            let deleted = run(&mut view, outcome);
            prop_assert!(!is_busy || deleted.is_empty());
            prop_assert!(deleted.iter().filter(|pod| pod.was_ready).count() <= 1);
            for pod in deleted {
                prop_assert_eq!(pod.revision, "old");
                prop_assert!(!pod.ephemeral || !(view.is_bootstrapped || pod.was_ready));
                prop_assert!(!pod.was_ready || pod.activity == Crashed);
            }
        }

        #[test]
        fn a_rollback_replaces_every_broken_pod_that_has_a_volume(
            mut view in views(&[Waiting, Crashed, Unresponsive]),
        ) {
            for pod in &mut view.pods {
                (pod.revision, pod.ephemeral, pod.terminating) = ("old".to_owned(), false, false);
            }
            run(&mut view, Waiting);
            for pod in view.pods {
                prop_assert!(pod.revision == "new" || (pod.was_ready && pod.activity != Crashed));
            }
        }
    }
}
