//! The lifecycle hooks of a leader-elected component.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use base_fs::{FileError, write_private};
use base_names::Component;
use base_names::environment::NO_PROXY;
use base_names::timings::health::POLL_WAIT;
use base_status::ProbeOutcome;
use base_wait::{CheckResult, Condition as _, Pace, Progress, Silent, wait_for};
use net::proxy::Proxy;
use net::tls::TlsFiles;
use pki_certificates::Authority;
use pki_certificates::kubeconfig::{CredentialPaths, Server, render_with_files};
use supervisor_flags::KubernetesVersion;
use supervisor_runtime::config::Config;
use supervisor_runtime::lifecycle::{ChildCommand, ChildExit, Health, PrepareError, Supervised};
use supervisor_runtime::probes::api_servers::{ApiServer, ApiServerSupervisors, url_host};
use supervisor_runtime::probes::preflight::{
    UpstreamBinary, Validated, local_address, retry_while_disk_full, wait_for_port,
};
use supervisor_runtime::{
    Context, Credentials, Hibernation, RuntimeError, SettingsCheck, SupervisedComponent,
};

use crate::controllers::api_server::{NewEnoughApiServers, ReadyApiServer, any_remains};
use crate::controllers::configuration::KUBECONFIG;
use crate::controllers::denial::DeniedList;
use crate::controllers::health::Probes;
use crate::controllers::kind::LEASE_NAMESPACE;
use crate::controllers::leadership::Leadership;
use crate::controllers::lease::LeaderLease;
use crate::controllers::proxy::ApiServerBackends;
use crate::controllers::restore::RestoreDetector;
use crate::controllers::shutdown::no_api_server_remains;
use crate::controllers::standby::Standby;
use crate::controllers::{ControllerConfiguration, Kind, scheduler};
use crate::{memory, rejection};

/// Longest time that releasing the Lease may delay a start or a shutdown. An unreleased Lease
/// blocks the standbys and the next child for 15 s.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(12);
/// The same after a crash, where the lifecycle allows 5 s. The next start tries again.
const RELEASE_TIMEOUT_AFTER_CRASH: Duration = Duration::from_secs(3);

/// One leader-elected component.
pub struct Controller {
    configuration: ControllerConfiguration,
    context: Context,
    binary: UpstreamBinary,
    hibernation: Hibernation,
    /// `None` if the control plane has no settings record.
    settings: Option<SettingsCheck>,
    identity: TlsFiles,
    /// The API server, over the same path that the child uses.
    api_server: ApiServer,
    supervisors: ApiServerSupervisors,
    probes: Probes,
    denied_list: DeniedList,
    /// Whether the current child is a scheduler that fills its caches only as the leader.
    delays_caches: Cell<bool>,
    /// Whether a child has been prepared before. Only the first one needs a preflight.
    has_prepared: Cell<bool>,
    leadership: Rc<Leadership>,
    /// The task that warns when the child is near its memory limit.
    _memory: tokio_util::task::AbortOnDropHandle<()>,
    /// The task that polls the leader Lease.
    _observation: tokio_util::task::AbortOnDropHandle<()>,
    /// `None` if there can be only one API server.
    proxy: Option<Proxy>,
}

/// The arguments of a child, which its binary accepts.
struct ValidatedCommand {
    arguments: Vec<String>,
    /// `None` for a cloud provider's binary.
    version: Option<KubernetesVersion>,
}

/// Whether a scheduler needs its caches to be ready.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Caches {
    Required,
    /// It is a standby, which fills them only when it leads.
    Delayed,
}

impl SupervisedComponent for ControllerConfiguration {
    type Supervised = Controller;

    fn new(component: Component, config: &Config) -> Result<Self, RuntimeError> {
        Self::read(component, config)
    }

    fn credentials(&self) -> Credentials {
        self.kind.credentials()
    }

    fn policy(&self) -> supervisor_runtime::lifecycle::Configuration {
        self.kind.policy()
    }

    fn supervised(self, context: Context) -> Result<Controller, RuntimeError> {
        Controller::new(self, context)
    }
}

impl Controller {
    /// Creates the hooks and starts polling the Lease and the API servers. Must be called in a
    /// `LocalSet`. Fails if the API server proxy cannot be started.
    pub fn new(configuration: ControllerConfiguration, context: Context) -> Result<Self, RuntimeError> {
        // Neither traffic nor a takeover depends on the probes and file checks of a controller.
        context.registry.set_low_power(true);

        let kind = configuration.kind;
        let identity = context.paths.tls_files(kind.client(), Authority::Cluster);
        let bundle = context.paths.trust(Authority::Cluster);
        let base =
            format!("https://{}", local_address(configuration.bind_address, configuration.secure_port));

        let supervisors = ApiServerSupervisors::new(
            configuration.serving_api_servers.clone(),
            configuration.api_server_health_ports.clone(),
        )?;
        let proxy = start_proxy(&configuration, &supervisors, &identity, &context)?;
        let api_server = match &proxy {
            Some(proxy) => ApiServer::through(proxy.address(), &configuration.api_server),
            None => ApiServer::At(configuration.api_server.clone()),
        };

        let lease = LeaderLease::new(
            api_server.dial_url(),
            api_server.server_name().map(str::to_owned),
            identity.clone(),
            LEASE_NAMESPACE,
            kind.lease(),
        );
        let leadership = Rc::new(Leadership::new(lease, context.registry.clone(), &context.instance));

        let standby = Standby::new(&context)?;
        // With `lowPower`, the Lease is renewed less often than a standby expects. In a rollout,
        // the old Pod's renewals would always look overdue, so the new Pod does not check on it.
        let standby = if configuration.low_power { None } else { standby };

        Ok(Self {
            hibernation: Hibernation::new(&context)?,
            settings: SettingsCheck::new(&context)?,
            binary: UpstreamBinary::new(context.child.program.clone()),
            probes: Probes::new(kind, &base, &bundle),
            denied_list: DeniedList::default(),
            delays_caches: Cell::default(),
            has_prepared: Cell::default(),
            _memory: {
                let identity = identity.clone();
                let largest_resources = async || None;
                memory::start(&context, move || memory::request(&base, &identity), largest_resources)
            },
            _observation: Rc::clone(&leadership).observe(standby),
            leadership,
            identity,
            api_server,
            supervisors,
            configuration,
            context,
            proxy,
        })
    }

    /// Renders and validates the arguments.
    async fn prepare_command(&self) -> Result<ValidatedCommand, PrepareError> {
        let given = &self.context.child.extra_arguments;
        let extra_arguments = &match self.configuration.kind {
            Kind::Scheduler => scheduler::with_flags_of_file(given)?,
            _ => given.clone(),
        };
        let render = |version| self.configuration.argv(version, &self.context.paths, extra_arguments);

        if self.configuration.kind == Kind::CloudControllerManager {
            // A provider's binary has no Kubernetes version, and its flags do not depend on one.
            let argv = render(KubernetesVersion::DEFAULT)
                .map_err(supervisor_runtime::probes::preflight::BinaryError::Argument)?;
            self.binary.validate_flags(&argv, extra_arguments, &Silent).await?;
            return Ok(ValidatedCommand { arguments: argv, version: None });
        }

        let Validated { version, argv } = self
            .binary
            .validate(self.context.config.emulated_version(), render, extra_arguments, &Silent)
            .await?;
        Ok(ValidatedCommand { arguments: argv, version: Some(version) })
    }

    /// Writes the scheduler's configuration file, and adds it to `command`.
    ///
    /// A standby is ready without caches. If they could never be filled, a rollout would replace every
    /// working scheduler. A scheduler that starts next to a leader therefore fills them once beforehand.
    async fn prepare_scheduler(
        &self,
        command: &mut ChildCommand,
        progress: &dyn Progress,
    ) -> Result<(), PrepareError> {
        let paths = &self.context.paths;
        let configuration = scheduler::configuration(&command.arguments, &paths.configuration(KUBECONFIG))?;
        self.delays_caches.set(configuration.delays_caches());

        if configuration.delays_caches() && self.leadership.may_count_as_standby() && !self.has_prepared.get()
        {
            let trial = configuration.for_preflight(&format!("preflight-{:x}", rand::random::<u64>()));
            let file =
                self.write_file(scheduler::PREFLIGHT_CONFIGURATION, &trial.to_json(), progress).await?;
            let readiness = async || self.probe(Caches::Required).await.ready;
            scheduler::preflight(command.clone(), &file, readiness, progress).await;

            self.forget_child();
            wait_for_port(self.configuration.listen_address(), progress).await?;
        }

        let file = self.write_file(scheduler::CONFIGURATION, &configuration.to_json(), progress).await?;
        scheduler::use_file(&mut command.arguments, &file);
        Ok(())
    }

    /// Forgets what the probes have found out about the last process.
    fn forget_child(&self) {
        self.probes.reset();
        self.denied_list.reset(&self.context.registry);
    }

    /// Probes the process at the component's port, and looks for a denied list if its caches stay empty.
    async fn probe(&self, caches: Caches) -> Health {
        let (mut health, ()) = tokio::join!(self.probes.poll(), self.search_denied_list());

        if health.ready.passed() || (self.probes.is_unsynced() && caches == Caches::Delayed) {
            self.denied_list.reset(&self.context.registry);
            health.ready = ProbeOutcome::Passed;
        } else if self.probes.is_unsynced() {
            self.denied_list.record_unsynced();
            health.ready = self.denied_list.readiness_while_unsynced();
        }
        health
    }

    fn ready_api_server(&self) -> ReadyApiServer<'_> {
        ReadyApiServer {
            server: &self.api_server,
            supervisors: &self.supervisors,
            proxy: self.proxy.as_ref().map(Proxy::watch),
            display_name: &self.configuration.api_server,
            files: &self.identity,
        }
    }

    /// Reports the child's version, and waits until the version skew rules allow it to start.
    async fn until_version_is_allowed(&self, version: KubernetesVersion, progress: &dyn Progress) {
        let own = version.effective();
        self.denied_list.minor.set(own.minor());
        self.context.registry.signal(|signals| {
            signals.kubernetes_version = Some(own.to_string());
            signals.binary_version = version.emulated().map(|_| version.to_string());
        });

        let mut servers = NewEnoughApiServers {
            servers: &self.configuration.serving_api_servers,
            supervisors: &self.supervisors,
            proxy: self.proxy.as_ref().map(Proxy::watch),
            files: &self.identity,
            events: &self.context.events,
            registry: &self.context.registry,
            own,
        };
        wait_for(&mut servers, Pace::EAGER.during_rollout(), progress).await;
    }

    /// The variables that the supervisor sets for the child.
    fn environment(&self) -> BTreeMap<String, String> {
        let mut environment = match self.proxy {
            // The variables shorten client-go's HTTP/2 pings, to detect a dead API server. The proxy
            // does that already, and short pings would break all watches in a passing stall.
            Some(_) => BTreeMap::new(),
            None => supervisor_flags::client_go_environment(|name| std::env::var_os(name).is_some()),
        };
        if let Some(host) = url_host(&self.api_server.dial_url()) {
            environment.insert(NO_PROXY.to_owned(), host);
        }
        environment
    }

    /// Restarts the child if a wrong clock prevents new connections to the API servers
    /// (`docs/design/supervisors.md#wrong-clocks`).
    /// The child would keep renewing its Lease over an existing connection while its controllers
    /// cannot connect, which blocks the standbys.
    async fn restart_if_locked_out(&self) {
        let Err(why) = self.context.registry.check_validity(self.configuration.kind.client().name()) else {
            return;
        };

        // The next start waits for the same condition, so this restarts the child only once.
        let check = tokio::time::timeout(POLL_WAIT, self.ready_api_server().check()).await;
        if let Ok(CheckResult::NotYet(_)) = check {
            self.context
                .restart_requester
                .request(&format!("cannot open new connections to an API server: {why}"));
        }
    }

    /// Looks for a denied list, which makes the scheduler count as ready. It skips that with the
    /// operator's own certificate, where the denial can be a mistake in the user name, which must
    /// stop a rollout.
    async fn search_denied_list(&self) {
        let Context { config, registry, .. } = &self.context;
        let has_operators_certificate =
            config.credentials.files.contains_key(self.configuration.kind.client().name());
        if !has_operators_certificate {
            self.denied_list.search(&self.api_server, &self.supervisors, &self.identity, registry).await;
        }
    }

    async fn write_kubeconfig(&self, progress: &dyn Progress) -> Result<(), PrepareError> {
        let credentials = CredentialPaths {
            certificate_authority: &self.identity.authority,
            client_certificate: &self.identity.certificate,
            client_key: &self.identity.key,
        };
        let url = self.api_server.dial_url();
        let server = Server { url: &url, name: self.api_server.server_name() };
        let rendered =
            render_with_files("hosted", server, self.configuration.kind.client().name(), &credentials);
        self.write_file(KUBECONFIG, &rendered, progress).await.map(drop)
    }

    /// Writes a file for the child, and returns its path.
    async fn write_file(
        &self,
        name: &str,
        text: &str,
        progress: &dyn Progress,
    ) -> Result<PathBuf, PrepareError> {
        let path = self.context.paths.configuration(name);
        let write = || write_private(&path, text.as_bytes());
        retry_while_disk_full(progress, write, FileError::is_disk_full).await.map_err(|error| {
            PrepareError {
                what: format!("cannot write the {name}"),
                remedy: "make the runtime directory writable for this user".to_owned(),
                source: Some(Box::new(error)),
            }
        })?;
        Ok(path)
    }
}

/// Starts a proxy to the ready API servers if there can be several. A Service would keep sending
/// connections to a dead one until Kubernetes notices that its node is gone.
fn start_proxy(
    configuration: &ControllerConfiguration,
    supervisors: &ApiServerSupervisors,
    identity: &TlsFiles,
    context: &Context,
) -> Result<Option<Proxy>, RuntimeError> {
    if !configuration.serving_api_servers.may_be_several() {
        return Ok(None);
    }

    let servers = ApiServerBackends {
        servers: configuration.serving_api_servers.clone(),
        supervisors: supervisors.clone(),
        files: identity.clone(),
        registry: context.registry.clone(),
    };
    let registry = context.registry.clone();
    let report = move |line: &str| registry.detail("apiServers", line);
    Proxy::start("API server", servers, report).map(Some).map_err(RuntimeError::proxy_port)
}

impl Supervised for Controller {
    async fn prepare(&self, progress: &dyn Progress) -> Result<ChildCommand, PrepareError> {
        self.forget_child();

        if let Some(settings) = &self.settings {
            let Context { config, child, .. } = &self.context;
            settings
                .until_accepted(self.configuration.kind.component(), config, &child.extra_arguments)
                .await;
        }
        self.write_kubeconfig(progress).await?;

        let mut api_server = self.ready_api_server();
        // A proxy runs the same check more cheaply and wakes this wait on a change.
        let pace = if self.proxy.is_some() { Pace::DEFAULT } else { Pace::EAGER };
        let ready_and_released = async {
            wait_for(&mut api_server, pace, progress).await;
            // No child is running. The Lease may still be held, if the supervisor was OOM-killed or
            // no API server was available after a crash.
            self.leadership.release(RELEASE_TIMEOUT, progress).await;
            Ok(())
        };
        let (command, ()) = tokio::try_join!(self.prepare_command(), ready_and_released)?;
        let ValidatedCommand { arguments, version } = command;

        if let Some(version) = version {
            self.until_version_is_allowed(version, progress).await;
        }
        wait_for_port(self.configuration.listen_address(), progress).await?;

        let program = self.context.child.program.clone();
        let mut command = ChildCommand { program, arguments, environment: self.environment() };
        if self.configuration.kind == Kind::Scheduler {
            Box::pin(self.prepare_scheduler(&mut command, progress)).await?;
        }
        self.has_prepared.set(true);

        // The new child starts with empty caches, so an earlier restore does not concern it.
        self.leadership.restore.set(RestoreDetector::Unseen);
        Ok(command)
    }

    async fn health(&self) -> Health {
        if self.leadership.restore.get() == RestoreDetector::Restored {
            self.context.restart_requester.request("etcd was restored, so the child's caches are stale");
        }

        let is_delayed = self.delays_caches.get() && self.leadership.is_standby();
        let caches = if is_delayed { Caches::Delayed } else { Caches::Required };
        let (health, ()) = tokio::join!(self.probe(caches), self.restart_if_locked_out());
        self.context.registry.failure(rejection::CHECK, self.probes.rejection());
        health
    }

    fn leader_restart_delay(&self) -> Duration {
        self.configuration.leader_shutdown_delay
    }

    async fn delay_shutdown(&self, progress: &dyn Progress) {
        self.leadership.delay_if_leader(self.configuration.leader_shutdown_delay, progress).await;
    }

    async fn until_sleep(&self) -> String {
        let has_work = || false;
        self.hibernation.until_sleep(has_work).await
    }

    async fn until_wake(&self) -> String {
        let has_work = || false;
        self.hibernation.until_wake(has_work).await
    }

    async fn on_exit(&self, _exit: ChildExit, stopping: bool) {
        self.context.registry.failure(rejection::CHECK, None);
        if !stopping {
            return self.leadership.release(RELEASE_TIMEOUT_AFTER_CRASH, &Silent).await;
        }

        let servers = &self.configuration.serving_api_servers;
        tokio::select! {
            () = self.leadership.release(RELEASE_TIMEOUT, &Silent) => {}
            why = no_api_server_remains(async || any_remains(servers, &self.identity).await) => {
                tracing::info!(reason = why, "no API server remains; leaving the leader Lease to expire");
            }
        }
    }
}
