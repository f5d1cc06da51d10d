//! Finds out whether the API is unavailable, and names the instances at fault. No I/O.

use base_names::Component::{self, Etcd, KubeApiserver};
use net::health::{Problem, Reason, State};

use super::problems::{Located, severity};
use crate::remedy::Cause;
use crate::row::{ControlPlaneStatus, InstanceStatus, RowState};

/// Returns the problem of a control plane in which no etcd member or no API server works.
pub(super) fn find(status: &ControlPlaneStatus, problems: &[Located<'_>]) -> Option<Problem> {
    // A member is ready only with a quorum. API servers stay ready for a while without one, or sleep.
    if status.has(Etcd) && status.ready(Etcd) == 0 {
        // The row of a member with an alarm is not ready, and has its own problem.
        let has_alarm = status.of(Etcd).any(|it| it.signals.rejects_writes);
        let failed = if status.desired(Etcd) > 1 { "etcd has no quorum" } else { "etcd is down" };
        let texts = [failed, "etcd is not ready yet"];
        return (!has_alarm).then(|| describe(status, Etcd, Reason::EtcdUnavailable, texts, problems));
    }
    // A custom chart can consist of etcd alone.
    let needs_server = status.has(KubeApiserver) || !status.has(Etcd);
    let failed =
        if status.ready(KubeApiserver) == 0 { "no API server is ready" } else { "no API server responds" };
    let texts = [failed, "no API server is ready yet"];
    (needs_server && !status.of(KubeApiserver).any(InstanceStatus::responds))
        .then(|| describe(status, KubeApiserver, Reason::APIServerUnavailable, texts, problems))
}

/// Returns whether an etcd member would serve if enough others did. A starting etcd answers nothing without a
/// quorum.
pub(super) fn awaits_quorum(member: &InstanceStatus) -> bool {
    member.component == Etcd
        && (member.signals.awaits_etcd || (member.is_in(State::Starting) && !member.signals.crashed))
}

/// Builds the problem from that of the first instance at fault. Without one, the component is only starting.
fn describe(
    status: &ControlPlaneStatus,
    component: Component,
    reason: Reason,
    [failed, starting]: [&str; 2],
    problems: &[Located<'_>],
) -> Problem {
    if status.has(component) && status.desired(component) == 0 {
        let message = format!("{component} has no replicas");
        return Problem::new(reason, message, status.installation.scale_up(component));
    }

    let mut rows = Vec::new();
    for instance in status.of(component).filter(|it| !it.cause.is_rollout()) {
        rows.extend(main_problem(instance, problems).map(|problem| (instance, problem)));
    }
    let is_failure = rows.iter().any(|(_, problem)| problem.effect.is_fault());
    if rows.iter().any(|(it, _)| !awaits_quorum(it)) {
        rows.retain(|(it, _)| !awaits_quorum(it));
    }
    rows.sort_by_key(|(it, problem)| {
        (!problem.effect.is_fault(), it.cause == Cause::Waiting, problem.reason)
    });
    let Some((first, problem)) = rows.first() else { return Problem::new(reason, failed, "") };
    let names: Vec<_> = rows.iter().map(|(it, _)| it.name.as_str()).collect();
    let none_responds =
        rows.iter().all(|(it, _)| it.state == RowState::Unresponsive || it.signals.unresponsive);
    let cause = match names.split_last() {
        Some((last, others @ [_, ..])) if none_responds => {
            format!("{} and {last} do not respond", others.join(", "))
        }
        Some((_, [_, ..])) if is_failure => {
            format!("{} ({}; also not ready: {})", problem.message, first.name, names[1..].join(", "))
        }
        _ => format!("{} ({})", problem.message, first.name),
    };
    // The cause may then be the reader's own network, and a recovery would destroy a healthy cluster's data.
    let is_unknown =
        none_responds && !status.instances.iter().any(|it| matches!(it.state, RowState::Reported(_)));
    let summary = match (is_failure, is_unknown) {
        (true, true) => {
            "no instance reports its status, so either all are down, or this client cannot reach them"
        }
        (true, false) => failed,
        (false, _) => starting,
    };

    let quoted = rows
        .iter()
        .filter(|(_, own)| !none_responds && own == problem && own.reason == Reason::InstanceNotReady);
    let quoted = quoted.map(|(it, _)| it.name.clone()).collect();
    Problem::new(reason, format!("{summary}: {cause}"), &problem.remedy).about(quoted)
}

/// Returns the most severe of the instance's problems.
fn main_problem<'a>(instance: &InstanceStatus, problems: &'a [Located<'_>]) -> Option<&'a Problem> {
    let own = problems.iter().filter(|(_, of)| of.is_some_and(|it| std::ptr::eq(it, instance)));
    own.map(|(problem, _)| problem).min_by_key(|it| (severity(it.effect), it.reason))
}
