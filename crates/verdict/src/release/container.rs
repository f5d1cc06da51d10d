//! Explains why a Pod's containers are not running, from their Kubernetes status.

use base_names::{Component, restore};
use base_status::{OutOfMemory, Problem, Reason, describe_restart};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use net::management_api::PodExt as _;
use time::OffsetDateTime;

use super::fields::{main_container, main_status, node, since, timestamp};
use crate::remedy::{Cause, Installation};
use crate::row::RowState;

/// `EX_CONFIG`, with which a Pilothouse process rejects its settings.
const EXIT_CODE_CONFIG: i32 = 78;
/// 128 + SIGKILL.
const EXIT_CODE_KILLED: i32 = 137;
/// What containerd reports for a container that is gone after its node has restarted.
const REASON_LOST: &str = "Unknown";

/// Returns the problem of a Pod whose process has last exited because of its settings.
pub(super) fn rejection(pod: &Pod, component: Component) -> Option<Problem> {
    let status = main_status(pod)?;
    // A container that runs again reports for itself.
    if status.state.as_ref().is_some_and(|state| state.running.is_some()) {
        return None;
    }

    let exit = exits(status).next()?;
    if exit.exit_code != EXIT_CODE_CONFIG {
        return None;
    }

    let line = last_line(exit).unwrap_or("the settings are invalid; see the Pod's log");
    // Without the program's name, the same mistake in several components is one problem.
    let prefix = format!("{}: ", component.supervisor());
    Some(Problem::rejected(line.trim_prefix(&prefix)))
}

/// Returns the problem of a Pod in which the kernel has recently killed a whole container. On
/// cgroup v2, the supervisor dies with its child, so only the kubelet knows.
pub(super) fn out_of_memory(
    pod: &Pod,
    component: Component,
    installation: &Installation,
    now: OffsetDateTime,
) -> Option<Problem> {
    let spec = pod.spec.as_ref()?;
    let status = pod.status.as_ref()?;

    let mut statuses = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    let killed = statuses.find(|container| exits(container).any(|exit| is_recent_oom_kill(exit, now)))?;
    let name = &killed.name;

    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let container = containers.find(|container| container.name == *name)?;
    let limit = container.resources.as_ref().and_then(|it| it.limits.as_ref()?.get("memory"));

    // A restore's init container shares the main container's resources. An operator's sidecar has
    // its own.
    let remedy = if container.resources == main_container(spec)?.resources {
        installation.more_memory(component, limit.is_some())
    } else {
        format!("give container {name} more memory")
    };
    let with_limit = limit.map_or_default(|it| format!(" with a limit of {}", it.0));
    let message = format!("container {name} ran out of memory{with_limit}");
    Some(Problem::new(Reason::OutOfMemory, message, remedy))
}

/// Returns the exits of a container that the kubelet still reports, the latest first.
fn exits(container: &ContainerStatus) -> impl Iterator<Item = &ContainerStateTerminated> {
    container.state.iter().chain(&container.last_state).filter_map(|state| state.terminated.as_ref())
}

fn is_recent_oom_kill(exit: &ContainerStateTerminated, now: OffsetDateTime) -> bool {
    // On cgroup v1, a container that has survived its child's kill keeps that reason for any later
    // exit.
    let is_oom_kill = exit.reason.as_deref() == Some("OOMKilled") && exit.exit_code == EXIT_CODE_KILLED;
    let finished_at = exit.finished_at.as_ref().and_then(timestamp);
    is_oom_kill && finished_at.is_some_and(|at| now - at < OutOfMemory::REPORTED_FOR)
}

/// Describes the last restart of the main container. The new supervisor does not know about it.
pub(super) fn last_restart(pod: &Pod) -> Option<String> {
    let exit = main_status(pod)?.last_state.as_ref()?.terminated.as_ref()?;
    let why = format!("the container {}", describe_exit(exit));
    Some(describe_restart(timestamp(exit.finished_at.as_ref()?)?, &why))
}

/// Returns the last line of the termination message, which can be a whole log.
fn last_line(terminated: &ContainerStateTerminated) -> Option<&str> {
    terminated.message.as_deref()?.trim_end().lines().next_back()
}

/// Returns the state of a Pod that is held up by an init container, or `None` if it is not.
pub(super) fn in_an_init_container(pod: &Pod) -> Option<PodState> {
    let status = pod.status.as_ref()?;
    let unfinished = status.init_container_statuses.iter().flatten().find(|it| !is_done(pod, it))?;
    let running = unfinished.state.as_ref()?.running.as_ref();
    Some(match running {
        Some(running) => PodState::new(
            if unfinished.name == restore::CONTAINER { Cause::Restoring } else { Cause::Preparing },
            RowState::Pending,
            format!("init container {} is running", unfinished.name),
            running.started_at.as_ref().and_then(timestamp),
        ),
        None => not_running(pod, unfinished, "init container")?,
    })
}

/// Returns whether an init container has succeeded or is a sidecar that has started.
fn is_done(pod: &Pod, container: &ContainerStatus) -> bool {
    let state = container.state.as_ref();
    let terminated = state.and_then(|state| state.terminated.as_ref());
    if terminated.is_some_and(|terminated| terminated.exit_code == 0) {
        return true;
    }

    // The kubelet reports an ordinary init container as started too.
    let mut specs = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    let is_sidecar =
        specs.any(|it| it.name == container.name && it.restart_policy.as_deref() == Some("Always"));
    is_sidecar && container.started == Some(true) && state.is_some_and(|state| state.running.is_some())
}

/// Returns why the main container is not running, or `None` if it runs.
pub(super) fn in_its_container(pod: &Pod) -> Option<PodState> {
    match main_status(pod) {
        Some(status) => not_running(pod, status, "container"),
        None => Some(PodState::new(
            Cause::Preparing,
            RowState::Pending,
            format!("the kubelet on {} has not started the Pod yet", node(pod)),
            pod.condition("PodScheduled").and_then(since),
        )),
    }
}

/// Explains why a container is not running, or returns `None` if it runs. `kind` is what messages
/// call the container.
fn not_running(pod: &Pod, container: &ContainerStatus, kind: &str) -> Option<PodState> {
    let state = container.state.clone().unwrap_or_default();

    if let Some(terminated) = state.terminated {
        let text = format!("{kind} {} {}", container.name, describe_exit(&terminated));
        let kubelet_reason = terminated.reason.clone().unwrap_or_else(|| "Error".to_owned());
        return Some(PodState::new(
            Cause::Exited,
            RowState::Kubernetes(kubelet_reason),
            text,
            terminated.finished_at.as_ref().and_then(timestamp),
        ));
    }

    // A container that has not terminated and does not wait counts as running.
    let waiting = state.waiting?;
    let kubelet_reason = waiting.reason.unwrap_or_else(|| "Pending".to_owned());
    if matches!(kubelet_reason.as_str(), "ContainerCreating" | "PodInitializing" | "Pending") {
        return Some(being_created(pod, container, kind));
    }
    Some(failing_to_start(pod, container, kind, kubelet_reason, waiting.message))
}

/// Returns the state of a Pod whose container the kubelet is still creating.
fn being_created(pod: &Pod, container: &ContainerStatus, kind: &str) -> PodState {
    let since_not_ready = pod.condition("Ready").and_then(since);
    if has_sandbox(pod) {
        let text = format!("{} is pulling the image of {kind} {}", node(pod), container.name);
        return PodState::new(Cause::Pulling, RowState::Pending, text, since_not_ready);
    }

    let text = format!("{} is preparing volumes, network and images", node(pod));
    PodState::new(Cause::Preparing, RowState::Pending, text, since_not_ready)
}

/// Returns the state of a Pod whose container has crashed, or that the kubelet cannot start.
fn failing_to_start(
    pod: &Pod,
    container: &ContainerStatus,
    kind: &str,
    kubelet_reason: String,
    kubelet_message: Option<String>,
) -> PodState {
    let last_exit = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    let text = match (last_exit, kubelet_message) {
        // The kubelet's message gives only the backoff time, not the cause.
        (Some(exit), _) => format!("{kind} {} {}", container.name, describe_exit(exit)),
        (None, Some(message)) => format!("{kind} {}: {message}", container.name),
        (None, None) => format!("{kind} {} is not starting", container.name),
    };

    let exited_at = last_exit.and_then(|exit| timestamp(exit.finished_at.as_ref()?));
    let since_not_ready = pod.condition("Ready").and_then(since);
    let cause = match kubelet_reason.as_str() {
        "ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull" | "InvalidImageName" => Cause::Image,
        _ if last_exit.is_some() => Cause::Exited,
        _ => Cause::Kubelet,
    };
    PodState::new(cause, RowState::Kubernetes(kubelet_reason), text, exited_at.or(since_not_ready))
}

/// Returns whether the Pod has its volumes and its network.
fn has_sandbox(pod: &Pod) -> bool {
    pod.condition("PodReadyToStartContainers").is_some_and(|it| it.status == "True")
}

/// Describes a container's exit.
pub(super) fn describe_exit(terminated: &ContainerStateTerminated) -> String {
    let mut text = match terminated.signal {
        Some(signal) if signal != 0 => format!("was killed by signal {signal}"),
        _ => format!("exited with code {}", terminated.exit_code),
    };

    if let Some(reason) = terminated.reason.as_deref()
        && !matches!(reason, "Error" | "Completed")
    {
        text = format!("{text}: {reason}");
    }

    // The last line of a process says nothing about a kill or a power failure.
    let was_cut_off =
        terminated.exit_code == EXIT_CODE_KILLED || terminated.reason.as_deref() == Some(REASON_LOST);
    if !was_cut_off && let Some(line) = last_line(terminated) {
        text = format!("{text}: {line}");
    }
    text
}

/// A Pod's state according to Kubernetes.
pub(super) struct PodState {
    pub(super) cause: Cause,
    pub(super) state: RowState,
    pub(super) reason: String,
    pub(super) since: Option<OffsetDateTime>,
}

impl PodState {
    pub(super) fn new(
        cause: Cause,
        state: RowState,
        reason: impl Into<String>,
        since: Option<OffsetDateTime>,
    ) -> Self {
        Self { cause, state, reason: reason.into(), since }
    }
}
