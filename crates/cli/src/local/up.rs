//! Runs a control plane: its supervisors, the API server proxy and the background tasks.

use std::net::SocketAddr;
use std::rc::Rc;

use anyhow::{Context as _, Result, bail};
use base_names::Component;
use base_process::Signals;
use net::proxy::Routing;
use time::OffsetDateTime;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::local::cluster_name::ClusterName;
use crate::local::display::{Display, Row};
use crate::local::manifest::Manifest;
use crate::local::paths::{SELF, StatePaths};
use crate::local::pid_file::PidFile;
use crate::local::plan::{Instance, LOOPBACK, Plan, SHUTDOWN_STAGES};
use crate::local::ports::PortUse;
use crate::local::prepare::{Prepared, Progress, write_own_pid_file};
use crate::local::runner::{self, RunnerContext, Stop};
use crate::local::state_directory::StateDirectory;
use crate::local::views::Views;
use crate::local::{admin_kubeconfig, caller_tokens, log_files, shell, status};

/// An instance whose runner has been started.
pub(crate) struct Running {
    instance: Rc<Instance>,
    pub(crate) stop: CancellationToken,
    pub(crate) runner: JoinHandle<()>,
}

/// An instance that has rejected its configuration during the start.
struct Rejected {
    instance: String,
    /// The supervisor's explanation.
    message: String,
}

/// Runs the control plane until a stop is requested and all processes have exited.
///
/// If an instance rejects its configuration before all have been ready, the control plane stops,
/// and the previous values are saved again. Later, such an instance is restarted like any other.
///
/// Must run in a `LocalSet` on the main thread.
pub(crate) async fn up(prepared: Prepared, signals: &Signals, display: &mut Display) -> Result<()> {
    let Prepared { mut directory, manifest, previous, plan, ports: _reserved } = prepared;
    let paths = directory.paths().clone();
    let views = Views::new(&plan.instances);

    let stop_proxy = CancellationToken::new();
    let mut tasks = JoinSet::new();
    start_proxies(&manifest, &plan, &views, &stop_proxy, &mut tasks).await?;

    let context =
        RunnerContext { paths: paths.clone(), views: views.clone(), client: status::health_client()? };
    let running: Vec<Running> = plan.instances.iter().map(|instance| start(instance, &context)).collect();
    let (kubeconfig_sender, mut kubeconfig_written) = watch::channel(false);
    let plan = Rc::new(plan);
    start_tasks(&plan, &paths, &manifest.name, kubeconfig_sender, &mut tasks);

    let mut changes = views.changes();
    let mut announced_ready = false;
    let rejected = loop {
        display.show(rows(&plan, &views));
        if !announced_ready && views.all_ready() && *kubeconfig_written.borrow_and_update() {
            announced_ready = true;
            write_own_pid_file(&paths, Progress::Ready);
            display.message(&shell::ready_message(&manifest, &paths));
        }
        if !announced_ready && let Some(instance) = views.config_rejected() {
            // Read the message now. A restart during the shutdown would remove it.
            let message = error_message(&paths, &views, &instance);
            break Some(Rejected { instance, message });
        }

        tokio::select! {
            _ = changes.changed() => {}
            () = next_change(&mut kubeconfig_written), if !announced_ready => {}
            signal = signals.stop_requested() => {
                display.message(&format!("Received {signal}; stopping the control plane."));
                break None;
            }
        }
    };

    stop_in_order(running, &plan, &views, display).await;
    stop_proxy.cancel();
    tasks.shutdown().await;
    PidFile::remove(&paths, SELF);

    match rejected {
        Some(rejected) => revert_values_and_fail(rejected, &mut directory, previous),
        None => Ok(()),
    }
}

/// Saves the `previous` manifest again, if there is one, and returns the rejection as an error.
fn revert_values_and_fail(
    rejected: Rejected,
    directory: &mut StateDirectory,
    previous: Option<Manifest>,
) -> Result<()> {
    let Rejected { instance, message } = rejected;
    let saved_values_note = match previous {
        Some(previous) => {
            directory.record(previous)?;
            "The saved values are unchanged."
        }
        // The values of a first start stay, because etcd may already have data that depends on
        // them.
        None => "The values of this first start are saved. Correct a key with --set, or set it to null.",
    };
    bail!(
        "{instance} rejected its configuration, so the control plane was stopped:\n{message}\n\
         {saved_values_note}"
    )
}

/// Waits for the next change. Unlike `changed`, it never completes after the sender is dropped.
async fn next_change<T>(receiver: &mut watch::Receiver<T>) {
    if receiver.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Starts the proxy for clients. With hibernation, it leads to the ports that wake the API servers, and
/// a second proxy serves the components without waking them.
async fn start_proxies(
    manifest: &Manifest,
    plan: &Plan,
    views: &Views,
    stop: &CancellationToken,
    tasks: &mut JoinSet<()>,
) -> Result<()> {
    let direct = |instance: &Instance| instance.listener(PortUse::Secure);
    if manifest.settings.config().hibernation.after.is_none() {
        return start_proxy(&plan.proxy, direct, plan, views, stop, tasks).await;
    }

    let ports = manifest.port_block;
    let waking = |instance: &Instance| SocketAddr::new(LOOPBACK, ports.wake_port(instance.ordinal));
    start_proxy(&plan.proxy, waking, plan, views, stop, tasks).await?;

    let internal = [SocketAddr::new(LOOPBACK, ports.internal_proxy_port())];
    start_proxy(&internal, direct, plan, views, stop, tasks).await
}

/// Forwards `addresses` to the `backend` of each ready API server.
async fn start_proxy(
    addresses: &[SocketAddr],
    backend: impl Fn(&Instance) -> SocketAddr,
    plan: &Plan,
    views: &Views,
    stop: &CancellationToken,
    tasks: &mut JoinSet<()>,
) -> Result<()> {
    let (routing, servers) = watch::channel(Routing::default());
    for address in addresses {
        let listener = TcpListener::bind(address).await.with_context(|| {
            format!(
                "cannot listen on {address} for the API server; use another --port or --advertise-address"
            )
        })?;
        tasks.spawn_local(net::proxy::serve(listener, servers.clone(), stop.clone()));
    }

    let backends: Vec<(String, SocketAddr)> = plan
        .instances
        .iter()
        .filter(|instance| instance.component == Component::KubeApiserver)
        .map(|instance| (instance.name.clone(), backend(instance)))
        .collect();
    tasks.spawn_local(route_to_ready_servers(backends, views.clone(), routing));
    Ok(())
}

/// Updates `routing` whenever one of the `backends` becomes ready or unready.
async fn route_to_ready_servers(
    backends: Vec<(String, SocketAddr)>,
    views: Views,
    routing: watch::Sender<Routing>,
) {
    let mut changes = views.changes();
    loop {
        // A server that is not ready may be draining, so its open connections stay open.
        let current = Routing { usable: views.ready_servers(&backends), ..Routing::default() };
        routing.send_if_modified(|known| {
            let differs = *known != current;
            *known = current;
            differs
        });

        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Spawns the runner of an instance.
pub(crate) fn start(instance: &Instance, context: &RunnerContext) -> Running {
    let instance = Rc::new(instance.clone());
    let stop = CancellationToken::new();
    let timeout = instance.stop_timeout;
    let runner = tokio::task::spawn_local(runner::run(
        Rc::clone(&instance),
        context.clone(),
        Stop { requested: stop.clone(), timeout },
    ));
    Running { instance, stop, runner }
}

/// Starts the tasks that rotate tokens and logs and renew the kubeconfig until the last instance
/// stops. `kubeconfig_written` becomes true once the admin kubeconfig exists.
fn start_tasks(
    plan: &Rc<Plan>,
    paths: &StatePaths,
    name: &ClusterName,
    kubeconfig_written: watch::Sender<bool>,
    tasks: &mut JoinSet<()>,
) {
    tasks.spawn_local({
        let plan = Rc::clone(plan);
        let paths = paths.clone();
        async move { caller_tokens::rotate_periodically(&plan, &paths, OffsetDateTime::now_utc).await }
    });

    tasks.spawn_local({
        let plan = Rc::clone(plan);
        let paths = paths.clone();
        async move { log_files::rotate_periodically(&plan, &paths).await }
    });

    tasks.spawn_local({
        let plan = Rc::clone(plan);
        let paths = paths.clone();
        let name = name.clone();
        async move { admin_kubeconfig::maintain(&plan, &paths, &name, kubeconfig_written).await }
    });
}

/// Stops the instances stage by stage. Those of one stage stop at the same time.
async fn stop_in_order(running: Vec<Running>, plan: &Plan, views: &Views, display: &mut Display) {
    let mut changes = views.changes();
    let mut remaining = running;
    for stage in SHUTDOWN_STAGES {
        let (in_stage, later): (Vec<_>, Vec<_>) = remaining
            .into_iter()
            .partition(|running| running.instance.component.descriptor().shutdown_stage == stage);
        remaining = later;

        let mut stopping = JoinSet::new();
        for running in in_stage {
            running.stop.cancel();
            stopping.spawn_local(async move {
                // A runner that panicked has dropped its `Child`, which killed the process.
                let _ended = running.runner.await;
            });
        }

        while !stopping.is_empty() {
            display.show(rows(plan, views));
            tokio::select! {
                _ = stopping.join_next() => {}
                _ = changes.changed() => {}
            }
        }
    }
    display.show(rows(plan, views));
}

fn rows(plan: &Plan, views: &Views) -> Vec<Row> {
    plan.instances
        .iter()
        .filter_map(|instance| Some(Row::from_view(instance, &views.view(&instance.name)?)))
        .collect()
}

/// The number of log lines to show if a supervisor left no termination message.
const LAST_LINES: usize = 8;
/// Largest termination message.
const MAX_MESSAGE_BYTES: u64 = 64 * 1024;

/// Returns a supervisor's termination message, or else the end of its log.
fn error_message(paths: &StatePaths, views: &Views, instance: &str) -> String {
    let bytes =
        base_fs::read_limited(&paths.termination_message(instance), MAX_MESSAGE_BYTES).unwrap_or_default();
    let message = String::from_utf8_lossy(&bytes);
    if message.trim().is_empty() {
        let begins_at = views.view(instance).map_or(0, |view| view.log_begins_at);
        log_files::tail(&paths.log(instance), begins_at, LAST_LINES)
    } else {
        message.trim().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_dropped_sender_reports_no_change() {
        let (written, mut kubeconfig_written) = watch::channel(false);
        written.send_replace(true);
        let limit = Duration::from_secs(3600);
        tokio::time::timeout(limit, next_change(&mut kubeconfig_written)).await.unwrap();
        drop(written);
        tokio::time::timeout(limit, next_change(&mut kubeconfig_written)).await.unwrap_err();
    }
}
