//! The lifecycle hooks of kube-apiserver.
//!
//! The child starts only after etcd responds. Otherwise it would exit after 20 s (no connection) or
//! 33 s (no quorum).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use base_names::environment::NO_PROXY;
use base_names::timings::health::POLL_WAIT;
use base_status::ProbeOutcome;
use base_wait::{Progress, Silent};
use net::health::HealthClient;
use net::tls::TlsFiles;
use pki_certificates::{Authority, Profile};
use supervisor_flags::{DisabledGate, KubernetesVersion, Release, kube_apiserver};
use supervisor_runtime::lifecycle::{ChildCommand, ChildExit, Health, PrepareError, Supervised};
use supervisor_runtime::probes::health::{HealthProbe, privileged};
use supervisor_runtime::probes::preflight::{
    BinaryError, UpstreamBinary, Validated, local_address, retry_while_disk_full, wait_for_port,
};
use supervisor_runtime::{Context, FenceCheck, HIBERNATION_POLL_INTERVAL, RuntimeError};
use tokio_util::sync::DropGuard;
use tokio_util::task::AbortOnDropHandle;

use crate::apiserver::child::{Child, Inputs, Tasks};
use crate::apiserver::configuration::ApiserverConfiguration;
use crate::apiserver::deprecated_apis::DeprecatedApis;
use crate::apiserver::egress::Egress;
use crate::apiserver::etcd::access::EtcdAccess;
use crate::apiserver::etcd::read::{EtcdCluster, EtcdReader};
use crate::apiserver::health::drain::until_futile;
use crate::apiserver::health::flow_control::FlowControl;
use crate::apiserver::health::probes::Probes;
use crate::apiserver::health::requests::Requests;
use crate::apiserver::hibernation::{Hibernator, Sleep};
use crate::apiserver::issuers::Issuers;
use crate::apiserver::keys::config_files::{ConfigFiles, RenderError};
use crate::apiserver::keys::etcd_space;
use crate::apiserver::keys::key_scan;
use crate::apiserver::keys::kms;
use crate::apiserver::keys::missing_keys::MissingKeys;
use crate::apiserver::keys::reload::ReloadTracker;
use crate::apiserver::node_proxy;
use crate::apiserver::start::admission::Admission;
use crate::apiserver::start::audit_policy;
use crate::apiserver::start::direct_hosts::direct_hosts;
use crate::apiserver::start::first_start::FirstStart;
use crate::apiserver::start::flags::{external_etcd_arguments, flags};
use crate::apiserver::start::recorded_settings::RecordedApiServer;
use crate::apiserver::start::upgrade::Upgrades;
use crate::memory;

/// Timeout of a status request. A supervisor serves its status from memory.
const SUPERVISOR_TIMEOUT: Duration = Duration::from_secs(1);
/// The file that records the version this instance was allowed to start.
const ALLOWED_VERSION: &str = "allowed-version";

/// Supervises one kube-apiserver. All fields except `child` last as long as the supervisor.
#[derive(Debug)]
pub struct Apiserver {
    configuration: ApiserverConfiguration,
    context: Context,
    binary: UpstreamBinary,
    etcd: EtcdAccess,
    clients: Clients,
    config_files: ConfigFiles,
    checks: StartChecks,
    monitors: Monitors,
    hibernator: Option<Hibernator>,
    /// The current process, from the end of `prepare` until `on_exit`.
    child: RefCell<Option<Rc<Child>>>,
    _egress: Option<Egress>,
    _node_proxy: Option<DropGuard>,
    _memory: AbortOnDropHandle<()>,
}

/// How the supervisor reaches its child and the other supervisors.
#[derive(Debug)]
struct Clients {
    /// The URL of the child.
    base: String,
    front_proxy: TlsFiles,
    supervisors: HealthClient,
}

/// The shared records and locks that can delay a start, in the order in which they are checked.
#[derive(Debug)]
struct StartChecks {
    fence: Option<FenceCheck>,
    settings: Option<Rc<RecordedApiServer>>,
    upgrades: Rc<Upgrades>,
    first_start: FirstStart,
}

/// The reports on keys and APIs. They outlive a child, because a rotation or an operator also needs
/// them while no child runs.
#[derive(Debug)]
struct Monitors {
    key_reload: ReloadTracker,
    missing_keys: MissingKeys,
    deprecated: DeprecatedApis,
    flow_control: FlowControl,
    _key_scan: AbortOnDropHandle<()>,
    _etcd_space: AbortOnDropHandle<()>,
    _kms: Option<AbortOnDropHandle<()>>,
}

impl Monitors {
    /// Monitors the API server at the URL `base`. Must be called in a `LocalSet`.
    fn start(base: &str, front_proxy: &TlsFiles, etcd: &EtcdAccess, context: &Context) -> Self {
        Self {
            key_reload: ReloadTracker::new(base, front_proxy.clone(), context.registry.clone()),
            missing_keys: MissingKeys::default(),
            deprecated: DeprecatedApis::new(base, front_proxy.clone(), context),
            flow_control: FlowControl::start(base, front_proxy.clone(), context.registry.clone()),
            _etcd_space: etcd_space::start(etcd.quorum.clone(), context.clone()),
            _kms: kms::start(base, front_proxy.clone(), context),
            _key_scan: key_scan::start(
                etcd.quorum.clone(),
                etcd.external.clone(),
                Rc::clone(&etcd.serving),
                base,
                context.clone(),
            ),
        }
    }
}

/// Starts the memory warning of the API server at the URL `base`.
fn monitor_memory(
    base: String,
    front_proxy: TlsFiles,
    etcd: &EtcdAccess,
    context: &Context,
) -> AbortOnDropHandle<()> {
    let quorum = etcd.quorum.clone();
    let request = move || memory::request(&base, &front_proxy).map(privileged);
    memory::start(context, request, async move || quorum.largest_resources().await)
}

impl Apiserver {
    /// Creates the hooks and starts polling etcd's members. Must be called in a `LocalSet`. Fails
    /// if a proxy cannot be started.
    pub(crate) fn new(configuration: ApiserverConfiguration, context: Context) -> Result<Self, RuntimeError> {
        let paths = &context.paths;
        let etcd = EtcdAccess::start(&configuration.etcd, &context)?;
        let front_proxy = paths.tls_files(Profile::ApiserverFrontProxyClient, Authority::Cluster);
        let supervisors = HealthClient::new(SUPERVISOR_TIMEOUT)?;
        let listen_address = configuration.listen_address;
        let base = format!("https://{}", local_address(listen_address.ip(), listen_address.port()));

        let record = context.config.state.version_record.as_ref();
        let declared = context.config.kubernetes_version.as_deref();
        let upgrades = Upgrades {
            // `pilothouse up` also takes a version without a patch number, and checks its binaries itself.
            declared: declared.and_then(|it| Release::parse(it).ok()),
            is_default: context.config.version_is_default,
            record: context.management.store(record)?,
            serving: configuration.serving_api_servers.clone(),
            supervisors: configuration.api_server_supervisors.clone(),
            health: supervisors.clone(),
            files: front_proxy.clone(),
            note: paths.configuration(ALLOWED_VERSION),
            registry: context.registry.clone(),
            events: context.events.clone(),
        };

        let hibernator = match context.config.hibernation.after {
            Some(after) => Some(Hibernator::start(after, listen_address, etcd.quorum.clone(), &context)?),
            None => None,
        };
        let egress = Egress::start(&configuration.egress, paths, &context.registry)?;
        let node_proxy = node_proxy::start(listen_address, &context)?;

        let checks = StartChecks {
            fence: record.map(|record| FenceCheck::new(&context, record)).transpose()?,
            settings: RecordedApiServer::new(etcd.quorum.clone(), &context)?,
            upgrades: Rc::new(upgrades),
            first_start: FirstStart::new(etcd.quorum.clone(), &context.instance),
        };

        Ok(Self {
            hibernator,
            _egress: egress,
            _node_proxy: node_proxy,
            binary: UpstreamBinary::new(context.child.program.clone()),
            checks,
            monitors: Monitors::start(&base, &front_proxy, &etcd, &context),
            _memory: monitor_memory(base.clone(), front_proxy.clone(), &etcd, &context),
            config_files: ConfigFiles::new(paths, configuration.files()),
            clients: Clients { base, front_proxy, supervisors },
            child: RefCell::default(),
            etcd,
            configuration,
            context,
        })
    }

    /// Creates the state of the child that is spawned next, and starts its tasks.
    fn new_child(
        &self,
        cluster: EtcdCluster,
        version: KubernetesVersion,
        jwt: &[serde_json::Value],
    ) -> Child {
        let Clients { base, front_proxy, supervisors } = &self.clients;
        let pods = self.configuration.api_server_supervisors.clone();
        let version_recording = Some(self.checks.upgrades.start_recording(version));
        Child {
            cluster,
            started_with: Inputs::current(&self.config_files, &self.context.registry),
            probes: RefCell::default(),
            admission: Admission::start(base, front_proxy.clone(), pods, supervisors.clone(), &self.context),
            issuers: Issuers::new(jwt, base, front_proxy.clone(), self.context.registry.clone()),
            tasks: RefCell::new(Tasks { version_recording, ..Tasks::default() }),
            freeze: Cell::new(None),
        }
    }

    fn new_probes(&self) -> Rc<Probes<Requests>> {
        let Clients { base, front_proxy, supervisors } = &self.clients;
        let requests = Requests {
            child: HealthProbe::privileged(base.clone(), front_proxy.clone()),
            etcd: self.etcd.quorum.clone(),
            etcd_reader: EtcdReader::default(),
            supervisors: supervisors.clone(),
            main_client: Rc::clone(&self.monitors.flow_control.main_client),
            context: self.context.clone(),
        };
        Rc::new(Probes::new(requests, self.context.registry.clone()))
    }

    /// Returns the current child. Only `health` may keep it across an `await`, because the driver
    /// cancels that hook at an exit. The hooks for sleep and wake outlast an exit, and would keep a
    /// dead child's tasks running.
    fn child(&self) -> Option<Rc<Child>> {
        self.child.borrow().clone()
    }

    /// Requests the replacement of a frozen child if a new one would start with other inputs
    /// (`docs/design/supervisors.md#freeze`). Returns the reason, or `None` if the child is kept.
    fn replace_if_outdated(&self, child: &Child) -> Option<&'static str> {
        let registry = &self.context.registry;
        let why = if self.etcd.has_replaced(child.cluster) {
            "etcd's cluster ID has changed"
        } else if registry.document().signals.restart_pending
            || Inputs::current(&self.config_files, registry) != child.started_with
        {
            "its certificates, keys or settings have changed"
        } else {
            return None;
        };

        self.context.restart_requester.request(why);
        Some(why)
    }

    /// Passes if a child that was frozen may have clients again, and requests its replacement if it
    /// is outdated. Updates etcd's cluster ID first, which is not polled during sleep.
    async fn revalidate_after_thaw(&self, child: &Child) -> ProbeOutcome {
        if !child.was_frozen() {
            return ProbeOutcome::Passed;
        }

        match tokio::time::timeout(POLL_WAIT, self.etcd.quorum.read()).await {
            Ok(Ok(cluster)) => self.etcd.serving.set(Some(cluster)),
            Ok(Err(error)) => return ProbeOutcome::Failed(error.to_string()),
            Err(_elapsed) => return ProbeOutcome::Failed("etcd is slow to respond".to_owned()),
        }

        match self.replace_if_outdated(child) {
            Some(why) => ProbeOutcome::Failed(why.to_owned()),
            None => ProbeOutcome::Passed,
        }
    }

    /// Writes changed encryption keys to the child's files, and tracks whether the child has loaded
    /// them.
    fn reload_keys(&self) {
        self.config_files.refresh_or_report(&self.context.registry);
        self.monitors.key_reload.poll(self.config_files.version());
    }

    /// Requests a restart if another etcd cluster responds. The child's caches may hold objects that
    /// the new cluster never had, at revisions that it will reuse.
    fn restart_if_etcd_was_replaced(&self, child: &Child) {
        if self.etcd.has_replaced(child.cluster) {
            self.context.restart_requester.request("etcd's cluster ID has changed");
        }
    }

    /// Publishes the etcd members that the proxy can use.
    fn report_usable_etcd_members(&self) {
        let proxy = self.etcd.quorum.proxy.as_ref();
        let members = proxy.map(|proxy| proxy.watch.serving().iter().map(SocketAddr::ip).collect());
        self.context.registry.signal(|it| it.usable_etcd_members = members);
    }

    /// Does the work that waits for a ready child. Every poll that finds it ready calls this.
    fn on_ready(&self, child: &Child) {
        if let Some(hibernator) = &self.hibernator {
            // Clients are held until now, because a starting API server would respond with 403.
            hibernator.gate.open();
        }
        child.freeze.set(None);

        self.monitors.missing_keys.child_is_ready();
        self.monitors.deprecated.poll(&mut child.tasks.borrow_mut().deprecated_apis);
        child.tasks.borrow_mut().issuer_checks.get_or_insert_with(|| child.issuers.start_checks());
        if let Some(settings) = &self.checks.settings {
            settings.record();
        }
    }

    /// Follows changes of the keys forever, and requests the replacement of an outdated frozen child.
    async fn follow_keys_during_sleep(&self) -> ! {
        // The old child has no clients, but its controllers write with the old keys until it exits.
        while self.context.registry.document().pid.is_some() {
            if let Some(child) = self.child()
                && child.was_frozen()
            {
                self.config_files.refresh_or_report(&self.context.registry);
                self.replace_if_outdated(&child);
            }
            self.context.registry.next_check(HIBERNATION_POLL_INTERVAL).await;
        }
        self.monitors.key_reload.follow(&self.config_files).await;
        pending().await
    }

    /// Renders the child's command line, and checks it against the binary.
    async fn validate_command(&self) -> Result<Validated, PrepareError> {
        let flags = flags(&self.configuration, self.etcd.socket(), &self.context.paths);
        let extra_arguments = &self.context.child.extra_arguments;
        let with_sockets = self.etcd.with_sockets(extra_arguments);
        let all_extra_arguments = external_etcd_arguments(&self.context.config.etcd.external, &with_sockets);
        let render = |version| kube_apiserver(version, &flags, &all_extra_arguments);

        // Silent, so that the status shows the concurrent wait for etcd.
        let validated = self
            .binary
            .validate(self.context.config.emulated_version(), render, extra_arguments, &Silent)
            .await?;
        self.binary.validate_node_gates(validated.version, self.context.config.node_gates(), &Silent).await?;
        Ok(validated)
    }
}

impl Supervised for Apiserver {
    async fn prepare(&self, progress: &dyn Progress) -> Result<ChildCommand, PrepareError> {
        // If the previous child could not be spawned, `on_exit` has not run.
        self.child.take();

        let arguments = &self.context.child.extra_arguments;
        audit_policy::check(arguments)?;
        self.context.registry.problem("audit", audit_policy::incomplete_flags(arguments));
        retry_while_disk_full(progress, || self.config_files.refresh(), RenderError::is_disk_full).await?;

        let usable_etcd = async {
            if let Some(fence) = &self.checks.fence {
                fence.until_open().await;
            }
            Ok(self.etcd.until_usable(progress).await)
        };
        let (validated, cluster) = tokio::try_join!(self.validate_command(), usable_etcd)?;
        self.etcd.serving.set(Some(cluster));

        let version = validated.version;
        let allowed = async {
            if let Some(settings) = &self.checks.settings {
                settings.until_accepted().await;
            }
            self.checks.upgrades.until_allowed(version, progress).await;
        };
        // This wait can take days. The keys are followed meanwhile, so that a rotation can proceed.
        tokio::select! {
            () = allowed => {}
            () = self.monitors.key_reload.follow(&self.config_files) => {}
        }

        wait_for_port(self.configuration.listen_address, progress).await?;
        self.checks.first_start.wait_for_lock(cluster, progress).await;

        // The keys may have changed during the waits.
        self.config_files.refresh_or_report(&self.context.registry);
        self.monitors.key_reload.child_starts(&self.config_files.version());
        self.monitors.missing_keys.child_starts(self.etcd.quorum.clone(), self.context.clone());
        let jwt = self.config_files.jwt_authenticators()?;
        self.child.replace(Some(Rc::new(self.new_child(cluster, version, &jwt))));

        let mut arguments = validated.argv;
        if cluster == EtcdCluster::KINE {
            let gate = DisabledGate::RANGE_STREAM.argument(version, &arguments);
            arguments.extend(gate.map_err(BinaryError::Argument)?);
        }

        let direct = direct_hosts(self.configuration.listen_address.ip());
        Ok(ChildCommand {
            program: self.context.child.program.clone(),
            arguments,
            environment: BTreeMap::from([(NO_PROXY.to_owned(), direct)]),
        })
    }

    async fn health(&self) -> Health {
        let Some(child) = self.child() else {
            let absent = ProbeOutcome::Failed("no child is running".to_owned());
            return Health { alive: absent.clone(), ready: absent };
        };

        self.reload_keys();
        self.restart_if_etcd_was_replaced(&child);

        let probes = Rc::clone(child.probes.borrow_mut().get_or_insert_with(|| self.new_probes()));
        let ((mut health, readyz), thawed) =
            tokio::join!(probes.poll(), Box::pin(self.revalidate_after_thaw(&child)));
        health.ready = thawed.and(health.ready);

        self.report_usable_etcd_members();
        if let Some(response) = &readyz {
            self.checks.first_start.observe(response, child.cluster);
        }

        if health.ready.passed() {
            self.on_ready(&child);
            health.ready = child.admission.readiness().await;
        }
        health
    }

    async fn delay_shutdown(&self, _progress: &dyn Progress) {}

    async fn shutdown_is_futile(&self) -> String {
        let probes = self.child().and_then(|child| child.probes.take());
        let cannot_read = probes.is_some_and(|it| it.cannot_read());
        until_futile(self.configuration.shutdown_delay, cannot_read, &self.etcd.quorum).await
    }

    async fn until_sleep(&self) -> String {
        let Some(hibernator) = &self.hibernator else { return pending().await };
        let has_recorded_version = || self.child().is_some_and(|child| child.has_recorded_version());
        let Sleep { reason, freeze } = hibernator.until_sleep(has_recorded_version).await;

        if let Some(child) = self.child() {
            child.fall_asleep(freeze);
        }
        reason
    }

    fn freezes(&self) -> bool {
        self.child().is_some_and(|child| child.was_frozen())
    }

    async fn until_wake(&self) -> String {
        let Some(hibernator) = &self.hibernator else { return pending().await };
        let freeze = self.child().and_then(|child| child.freeze.get());

        tokio::select! {
            why = hibernator.until_wake(freeze) => why,
            never = self.follow_keys_during_sleep() => never,
        }
    }

    async fn on_exit(&self, _exit: ChildExit, _stopping: bool) {
        if let Some(hibernator) = &self.hibernator {
            hibernator.gate.close();
        }
        self.etcd.child_has_exited();
        self.child.take();
    }
}
