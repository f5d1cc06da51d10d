//! The sequence of a supervisor or service process: set up logging and health endpoints, obtain
//! certificates, run the child or the service, return the exit code.

use std::rc::Rc;
use std::time::Duration;

use base_process::Signals;
use base_wait::{Pace, Progress, wait_for};
use net_health::{HealthClient, HealthServer, State, StatusRegistry};
use net_management_api::PodReference;
use pki_certificates::{CertificateRenewer, FileRestartLock, RenewerConfig};
use supervisor_lifecycle::{Configuration, RestartReason};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::Credentials;
use crate::arguments::{AuthorityArguments, CommonArguments, SupervisionArguments};
use crate::child::ManagedChild;
use crate::command_line::{Service, SupervisedComponent};
use crate::context::{ChildBinary, Context, Management, Paths, RestartRequester};
use crate::error::RuntimeError;
use crate::loaded::Loaded;
use crate::pod_events::PodEvents;
use crate::restart::Restarter;
use crate::restart::lease::LeaseLock;
use crate::restart::lock::AnyRestartLock;
use crate::restart::peers::Replicas;
use crate::trust_mirror::TrustMirror;

/// Subdirectory of the runtime directory that mirrors the trust ConfigMap.
const PUBLISHED: &str = "published";
/// Time a configuration error stays on /statusz. It equals the kubelet's longest back-off, so
/// exiting at once would not cause more frequent retries.
const ERROR_LINGER: Duration = Duration::from_secs(300);
/// The mirror watches the ConfigMap. This only sets how quickly startup notices its files.
const MIRROR_PACE: Pace = Pace {
    first: Duration::from_millis(20),
    longest: Duration::from_millis(200),
    probe_timeout: Duration::from_secs(1),
    ..Pace::DEFAULT
};

/// The state and background tasks that surround the child or the service.
struct Process {
    context: Context,
    /// Restart requests from the component. Unused by a service.
    restart_requests: mpsc::Receiver<RestartReason>,
    renewer: CertificateRenewer,
    mirror: Option<TrustMirror>,
    tasks: JoinSet<()>,
    stop: CancellationToken,
}

impl Process {
    async fn set_up(
        common: &CommonArguments,
        component: base_names::Component,
        credentials: Credentials,
        child: ChildBinary,
        pod_uid: Option<&str>,
        max_shutdown_delay: Duration,
    ) -> Result<Self, RuntimeError> {
        common.logs.install()?;
        let instance = common.instance()?;
        let registry = StatusRegistry::new(&instance, component, base_telemetry::VERSION);
        tracing::info!(%component, instance, version = base_telemetry::VERSION, "started");
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        let health = HealthServer::bind(common.health_address).await?;
        tasks.spawn_local(health.serve(registry.clone(), stop.clone()));
        let root = &common.runtime_directory;
        base_fs::prepare_volume_directory(root)?;
        for directory in [&root.join(base_names::files::CONFIGURATION), &root.join(PUBLISHED)] {
            base_fs::create_private_directory(directory)?;
        }
        let management = Management::new(common.management.clone());
        let (published_trust, mirror) = match &common.authority.trust_config_map {
            Some(name) => {
                let directory = root.join(PUBLISHED);
                let authority = pki_certificates::AuthorityClient::new(
                    &common.authority.authority_url,
                    &common.authority.caller_token_file,
                    directory.join(pki_certificates::Authority::Internal.bundle()),
                );
                let mirror = TrustMirror::start(
                    management.api()?,
                    name,
                    directory.clone(),
                    authority,
                    registry.clone(),
                );
                (directory, Some(mirror))
            }
            // clap requires one of the two flags.
            None => (common.authority.trust_directory.clone().unwrap_or_default(), None),
        };
        let renewer = CertificateRenewer::new(
            RenewerConfig {
                instance: instance.clone(),
                authority_url: common.authority.authority_url.clone(),
                caller_token_file: common.authority.caller_token_file.clone(),
                published_trust: published_trust.clone(),
                runtime_directory: root.clone(),
                certificates: credentials.certificates.to_vec(),
                shared_keys: credentials.shared_keys.to_vec(),
                bundles: credentials.bundles.to_vec(),
            },
            registry.clone(),
        );
        let paths = Paths::new(root.clone());
        let pod = pod_uid.map(|uid| PodReference { name: instance.clone(), uid: uid.to_owned() });
        let events = PodEvents::new(pod.map(|pod| (management.clone(), pod)), component);
        let published = published_trust;
        let (restart_requester, restart_requests) = mpsc::channel(4);
        let restart_requester = RestartRequester(restart_requester);
        let context = Context {
            authority: renewer.client(),
            instance,
            registry,
            paths,
            management,
            events,
            published,
            child,
            replicas: Replicas::Listed(Vec::new()),
            max_shutdown_delay,
            restart_requester,
        };
        Ok(Self { context, restart_requests, renewer, mirror, tasks, stop })
    }

    /// Obtains all credentials. Returns `false` if a shutdown signal arrives first.
    async fn bootstrap(&self, signals: &Signals) -> Result<bool, RuntimeError> {
        let progress = StatusProgress { registry: &self.context.registry, state: State::Bootstrapping };
        let obtain = async {
            if let Some(mirror) = &self.mirror {
                wait_for(&mut mirror.holds(self.renewer.bundles()), MIRROR_PACE, &progress).await;
            }
            self.renewer.obtain(&progress).await
        };
        tokio::select! {
            obtained = obtain => obtained.map(|()| true).map_err(RuntimeError::from),
            signal = signals.stop_requested() => {
                self.context.registry.enter(State::Stopped, &format!("{signal} during startup"));
                Ok(false)
            }
        }
    }

    /// Stops the health server.
    async fn shut_down(mut self) {
        self.stop.cancel();
        let all_ended = async { while self.tasks.join_next().await.is_some() {} };
        // Probe requests in flight get a short time to finish.
        let _cut = tokio::time::timeout(Duration::from_millis(200), all_ended).await;
    }
}

pub(crate) async fn run_supervisor<A: SupervisedComponent>(
    component: A,
    common: CommonArguments,
    supervision: SupervisionArguments,
    signals: Signals,
) -> Result<u8, RuntimeError> {
    let configuration = supervision.apply_to(component.policy());
    let child = supervision.child_binary();
    let pod = supervision.pod_uid.as_deref();
    let max_shutdown_delay = configuration.timings.max_shutdown_delay;
    let mut process =
        Process::set_up(&common, A::COMPONENT, component.credentials(), child, pod, max_shutdown_delay)
            .await?;
    if !process.bootstrap(&signals).await? {
        process.shut_down().await;
        return Ok(0);
    }
    let code = supervise(component, &mut process, &common, &supervision, configuration, &signals).await;
    let stays = process.context.events.is_enabled()
        && matches!(code, Ok(supervisor_lifecycle::EXIT_CODE_CONFIG) | Err(_));
    let stop_requested = stays && linger_with_error(&process.context, code.as_ref().err(), &signals).await;
    process.shut_down().await;
    if stop_requested { Ok(0) } else { code }
}

/// Reports a configuration error as an Event and keeps serving it on /statusz, where operators
/// check a stuck rollout. Returns `true` if a shutdown signal ended the wait.
async fn linger_with_error(context: &Context, error: Option<&RuntimeError>, signals: &Signals) -> bool {
    if let Some(error) = error {
        context.registry.enter(State::Stopped, &base_telemetry::error_chain(error));
    }
    let why = context.registry.document().reason;
    context.events.report_rejection(&why);
    tracing::error!(why, "invalid configuration; serving the error on /statusz before exiting");
    tokio::time::timeout(ERROR_LINGER, signals.stop_requested()).await.is_ok()
}

async fn supervise<A: SupervisedComponent>(
    component: A,
    process: &mut Process,
    common: &CommonArguments,
    supervision: &SupervisionArguments,
    configuration: Configuration,
    signals: &Signals,
) -> Result<u8, RuntimeError> {
    process.context.replicas = match &supervision.replica_service {
        Some(service) => Replicas::Service { service: service.clone(), own: common.pod_address.clone() },
        None => Replicas::Listed(supervision.replica_health.clone()),
    };
    let context = &process.context;
    let (credentials, registry) = (component.credentials(), context.registry.clone());
    let in_use = Rc::new(Loaded::for_child(&credentials, &context.paths, &registry));
    let supervised = ManagedChild {
        component: component.supervised(context.clone())?,
        in_use: Rc::clone(&in_use),
        credentials,
        registry,
    };
    let (changes, receiver) = mpsc::channel(16);
    let restart = process.context.restart_requester.0.clone();
    let restarts = std::mem::replace(&mut process.restart_requests, mpsc::channel(1).1);
    let restarter = Restarter {
        component: &supervised,
        lock: restart_lock(&common.authority, A::COMPONENT, process)?,
        replicas: process.context.replicas.clone(),
        paths: process.context.paths.clone(),
        registry: process.context.registry.clone(),
        health: HealthClient::new(Duration::from_secs(1))?,
    };
    let run =
        supervisor_lifecycle::run(&supervised, configuration, &process.context.registry, signals, restarts);
    tokio::select! {
        report = run => Ok(report.code),
        never = process.renewer.run(changes) => match never {},
        () = restarter.follow(receiver, restart) => Ok(1),
        () = in_use.follow() => Ok(1),
    }
}

fn restart_lock(
    authority: &AuthorityArguments,
    component: base_names::Component,
    process: &Process,
) -> Result<AnyRestartLock, RuntimeError> {
    if let Some(name) = &authority.restart_lease {
        let owners = process.mirror.as_ref().map(TrustMirror::owners);
        let context = &process.context;
        let lock = LeaseLock::new(context.management.api()?, name, &context.instance, component, owners);
        return Ok(AnyRestartLock::Lease(Box::new(lock)));
    }
    Ok(match &authority.restart_lock_directory {
        Some(directory) => AnyRestartLock::File(FileRestartLock::new(directory.join(component.name()))),
        None => AnyRestartLock::None,
    })
}

pub(crate) async fn run_service<S: Service>(
    service: S,
    common: CommonArguments,
    signals: Signals,
) -> Result<u8, RuntimeError> {
    let child = ChildBinary { program: std::path::PathBuf::new(), extra_arguments: Vec::new() };
    let credentials = service.credentials();
    let process = Process::set_up(&common, S::COMPONENT, credentials, child, None, Duration::ZERO).await?;
    if !process.bootstrap(&signals).await? {
        process.shut_down().await;
        return Ok(0);
    }
    process.context.registry.enter(State::Waiting, "certificates obtained; starting the service");
    let stop = process.stop.child_token();
    let cancel = stop.clone();
    let registry = process.context.registry.clone();
    let (changes, mut receiver) = mpsc::channel(16);
    let in_use = Loaded::for_service(&credentials, &process.context.paths, &registry);
    let serve = service.serve(process.context.clone(), stop);
    let watch = async {
        let signal = signals.stop_requested().await;
        registry.enter(State::Draining, &format!("{signal}"));
        cancel.cancel();
        std::future::pending::<()>().await;
    };
    // A service creates new clients for each pass, so it can ignore changes.
    let discard = async { while receiver.recv().await.is_some() {} };
    let served = tokio::select! {
        served = serve => served,
        () = watch => Ok(()),
        never = process.renewer.run(changes) => match never {},
        () = discard => Ok(()),
        () = in_use.follow() => Ok(()),
    };
    process.context.registry.enter(State::Stopped, "the service has stopped");
    process.shut_down().await;
    served.map(|()| 0)
}

/// Shows a wait in the status registry.
pub(crate) struct StatusProgress<'a> {
    pub(crate) registry: &'a StatusRegistry,
    pub(crate) state: State,
}

impl Progress for StatusProgress<'_> {
    fn waiting(&self, awaits: &str, last_seen: Option<&str>) {
        self.registry.enter(self.state, awaits);
        if let Some(seen) = last_seen {
            self.registry.observed(seen);
        }
    }
}
