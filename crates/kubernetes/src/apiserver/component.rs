//! The lifecycle hooks of kube-apiserver.
//!
//! The child starts only after etcd responds. Otherwise it would exit after 20 s (no connection) or
//! 33 s (no quorum).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use base_names::environment::NO_PROXY;
use base_wait::{Pace, Progress, Silent, wait_for};
use net::health::{HealthClient, ProbeOutcome};
use net::proxy::Proxy;
use pki_certificates::{Authority, Profile};
use supervisor_flags::{Release, kube_apiserver};
use supervisor_runtime::lifecycle::{ChildCommand, ChildExit, Health, PrepareError, Supervised};
use supervisor_runtime::probes::health::HealthProbe;
use supervisor_runtime::probes::preflight::{
    UpstreamBinary, Validated, local_address, retry_while_disk_full, wait_for_port,
};
use supervisor_runtime::{Context, Fence, HIBERNATION_POLL_INTERVAL, RuntimeError};
use tokio_util::sync::DropGuard;
use tokio_util::task::AbortOnDropHandle;

use crate::apiserver::admission::Admission;
use crate::apiserver::config_files::{ConfigFiles, FileHashes, RenderError};
use crate::apiserver::configuration::ApiserverConfiguration;
use crate::apiserver::deprecated_apis::DeprecatedApis;
use crate::apiserver::direct_hosts::direct_hosts;
use crate::apiserver::drain::no_quorum;
use crate::apiserver::egress::{Egress, Peers};
use crate::apiserver::etcd_read::{EtcdCluster, EtcdQuorum};
use crate::apiserver::external_etcd::ExternalEtcd;
use crate::apiserver::first_start::FirstStart;
use crate::apiserver::flags::{external_etcd_arguments, flags};
use crate::apiserver::health::{PROBE_WAIT, Probes};
use crate::apiserver::hibernation::Hibernator;
use crate::apiserver::missing_keys::MissingKeys;
use crate::apiserver::recorded_settings::RecordedApiServer;
use crate::apiserver::reload::ReloadTracker;
use crate::apiserver::upgrade::{Recording, Upgrades};
use crate::apiserver::{audit_policy, key_scan, node_proxy};

/// One kube-apiserver.
#[derive(Debug)]
pub struct Apiserver {
    configuration: ApiserverConfiguration,
    context: Context,
    binary: UpstreamBinary,
    /// etcd, over the same path that the child uses.
    etcd: EtcdQuorum,
    external: Option<Rc<ExternalEtcd>>,
    fence: Option<Fence>,
    settings: Option<Rc<RecordedApiServer>>,
    missing_keys: MissingKeys,
    first_start: FirstStart,
    config_files: ConfigFiles,
    loaded: ReloadTracker,
    deprecated: DeprecatedApis,
    probes: Probes,
    admission: Admission,
    upgrades: Rc<Upgrades>,
    recording: Recording,
    hibernator: Option<Hibernator>,
    started_with: RefCell<Inputs>,
    /// Whether the child has been frozen, and has not been ready since.
    was_frozen: Cell<bool>,
    /// The etcd cluster that responded when the child was prepared.
    prepared_with: Cell<Option<EtcdCluster>>,
    /// The etcd cluster that responded most recently.
    serving: Rc<Cell<Option<EtcdCluster>>>,
    _proxy: Option<Proxy>,
    _egress: Option<Egress>,
    _node_proxy: Option<DropGuard>,
    _key_scan: AbortOnDropHandle<()>,
    _external_monitor: Option<AbortOnDropHandle<()>>,
    /// Updates `serving` if there is no proxy to do so.
    _cluster_id_poller: Option<AbortOnDropHandle<()>>,
}

/// Identifies the files that a running child reloads, and that a frozen one would miss.
#[derive(Debug, Default, PartialEq, Eq)]
struct Inputs {
    configuration: FileHashes,
    /// The validity period of each certificate.
    certificates: Vec<[i64; 2]>,
}

impl Apiserver {
    /// Creates the hooks and starts polling etcd's members. Must be called in a `LocalSet`. Fails
    /// if a proxy cannot be started.
    pub(crate) fn new(configuration: ApiserverConfiguration, context: Context) -> Result<Self, RuntimeError> {
        let paths = &context.paths;
        let etcd_client = paths.tls_files(Profile::ApiserverEtcdClient, Authority::Etcd);
        let serving = Rc::default();
        let external = Some(&context.config.etcd.external).filter(|it| it.is_enabled());
        let proxy = match external {
            // The child would verify the members' certificates for the proxy's address, 127.0.0.1.
            Some(_) => None,
            None => configuration.etcd.proxy(&etcd_client, Rc::clone(&serving), context.registry.clone())?,
        };
        let front_proxy = paths.tls_files(Profile::ApiserverFrontProxyClient, Authority::Cluster);
        let supervisors = HealthClient::new(SUPERVISOR_TIMEOUT)?;
        let base = format!(
            "https://{}",
            local_address(configuration.listen_address.ip(), configuration.listen_address.port())
        );
        let record = context.config.state.version_record.as_ref();
        let declared = context.config.kubernetes_version.as_deref();
        let upgrades = Upgrades {
            // `pilothouse up` also takes a version without a patch number, and checks its binaries itself.
            declared: declared.and_then(|it| Release::parse(it).ok()),
            record: context.management.store(record)?,
            serving: configuration.serving_api_servers.clone(),
            supervisors: configuration.api_server_supervisors.clone(),
            health: supervisors.clone(),
            files: front_proxy.clone(),
            note: paths.configuration(ALLOWED_VERSION),
            registry: context.registry.clone(),
            events: context.events.clone(),
        };
        let etcd = EtcdQuorum {
            endpoints: proxy.as_ref().map_or_else(
                || configuration.etcd.endpoints.clone(),
                |proxy| vec![format!("https://{}", proxy.address())],
            ),
            proxy: proxy.as_ref().map(Proxy::watch),
            display_name: configuration.etcd.to_string(),
            files: etcd_client,
            prefix: external.map(|it| format!("{}/", it.prefix())).unwrap_or_default(),
        };
        let external =
            external.map(|_| ExternalEtcd::new(etcd.clone(), &context).map(Rc::new)).transpose()?;
        let own =
            std::net::SocketAddr::new(configuration.advertise_address, configuration.listen_address.port());
        let peers = Peers { name: configuration.api_server_supervisors.clone(), own };
        let hibernate =
            |after| Hibernator::start(after, configuration.listen_address, etcd.clone(), &context);
        Ok(Self {
            hibernator: context.config.hibernation.after.map(hibernate).transpose()?,
            _egress: Egress::start(&configuration.egress, peers, paths, &context.registry)?,
            _node_proxy: node_proxy::start(configuration.listen_address, &context)?,
            _key_scan: key_scan::start(
                etcd.clone(),
                external.clone(),
                Rc::clone(&serving),
                &base,
                context.clone(),
            ),
            _external_monitor: external.clone().map(ExternalEtcd::monitor),
            upgrades: Rc::new(upgrades),
            recording: Recording::default(),
            binary: UpstreamBinary::new(context.child.program.clone()),
            fence: record.map(|record| Fence::new(&context, record)).transpose()?,
            settings: RecordedApiServer::new(etcd.clone(), &context)?,
            missing_keys: MissingKeys::default(),
            first_start: FirstStart::new(etcd.clone(), &context.instance),
            _cluster_id_poller: proxy
                .is_none()
                .then(|| etcd.clone().poll_cluster_id(Rc::clone(&serving), context.registry.clone())),
            admission: Admission::new(
                &base,
                front_proxy.clone(),
                configuration.api_server_supervisors.clone(),
                supervisors.clone(),
                &context,
            ),
            probes: Probes::new(
                &base,
                |url| HealthProbe::privileged(url, front_proxy.clone()),
                etcd.clone(),
                supervisors,
                &context,
            ),
            etcd,
            external,
            config_files: ConfigFiles::new(paths, configuration.files()),
            deprecated: DeprecatedApis::new(&base, front_proxy.clone(), &context),
            loaded: ReloadTracker::new(&base, front_proxy, context.registry.clone(), context.events.clone()),
            prepared_with: Cell::new(None),
            started_with: RefCell::default(),
            was_frozen: Cell::new(false),
            serving,
            _proxy: proxy,
            configuration,
            context,
        })
    }

    fn inputs(&self) -> Inputs {
        let certificates = self.context.registry.document().certificates;
        let periods =
            certificates.iter().map(|it| [it.not_before.unix_timestamp(), it.not_after.unix_timestamp()]);
        Inputs { configuration: self.config_files.files(), certificates: periods.collect() }
    }

    /// A frozen child is kept only while a new one would start with the same inputs (ADR 82). Otherwise,
    /// this requests its replacement, and fails with the reason.
    fn replace_if_outdated(&self) -> Result<(), String> {
        let why = if self.prepared_with.get() != self.serving.get() {
            "etcd's cluster ID has changed"
        } else if self.context.registry.document().signals.restart_pending
            || self.inputs() != *self.started_with.borrow()
        {
            "its certificates, keys or settings have changed"
        } else {
            return Ok(());
        };
        self.context.restart_requester.request(why);
        Err(why.to_owned())
    }

    /// Checks that a child that was frozen may have clients again. The cluster ID is not polled
    /// during sleep.
    async fn check_thawed(&self) -> Result<(), String> {
        if !self.was_frozen.get() {
            return Ok(());
        }
        let read = tokio::time::timeout(PROBE_WAIT, self.etcd.read()).await;
        let read = read.map_err(|_elapsed| "etcd is slow to respond".to_owned())?;
        self.serving.set(Some(read.map_err(|error| error.to_string())?));
        self.replace_if_outdated()
    }

    async fn validated(&self) -> Result<Validated, PrepareError> {
        let flags = flags(&self.configuration, &self.etcd.endpoints, &self.context.paths);
        let extra_arguments = &self.context.child.extra_arguments;
        let all = external_etcd_arguments(&self.context.config.etcd.external, extra_arguments);
        let render = |version| kube_apiserver(version, &flags, &all);
        // Silent, so that the status shows the concurrent wait for etcd.
        Ok(self
            .binary
            .validate(self.context.config.emulated_version(), render, extra_arguments, &Silent)
            .await?)
    }
}

/// A supervisor serves its status from memory.
const SUPERVISOR_TIMEOUT: Duration = Duration::from_secs(1);
/// The file that records the version this instance was allowed to start.
const ALLOWED_VERSION: &str = "allowed-version";

impl Supervised for Apiserver {
    async fn prepare(&self, progress: &dyn Progress) -> Result<ChildCommand, PrepareError> {
        self.recording.end();
        self.probes.reset();
        audit_policy::check(&self.context.config, &self.context.child.extra_arguments)?;
        retry_while_disk_full(progress, || self.config_files.refresh(), RenderError::is_disk_full).await?;
        let mut etcd = self.etcd.clone();
        let quorum = async {
            if let Some(fence) = &self.fence {
                fence.until_open().await;
            }
            Ok(match &self.external {
                Some(external) => external.until_usable(progress).await,
                None => wait_for(&mut etcd, Pace::EAGER, progress).await,
            })
        };
        let (validated, cluster) = tokio::try_join!(self.validated(), quorum)?;
        self.prepared_with.set(Some(cluster));
        self.serving.set(Some(cluster));
        let version = validated.version;
        let allowed = async {
            if let Some(settings) = &self.settings {
                settings.until_accepted().await;
            }
            self.upgrades.until_allowed(version, progress).await;
        };
        tokio::select! {
            () = allowed => {}
            () = self.loaded.follow(&self.config_files) => {}
        }
        wait_for_port(self.configuration.listen_address, progress).await?;
        self.first_start.wait_for_lock(cluster, progress).await;
        self.recording.begin(&self.upgrades, version);
        // The keys may have changed during the waits.
        self.config_files.refresh_or_report(&self.context.registry);
        self.loaded.child_starts(&self.config_files.files());
        self.started_with.replace(self.inputs());
        self.was_frozen.set(false);
        self.missing_keys.child_starts(self.etcd.clone(), self.context.clone());
        self.admission.child_starts();
        let direct = direct_hosts(&self.etcd.endpoints, self.configuration.advertise_address);
        Ok(ChildCommand {
            program: self.context.child.program.clone(),
            arguments: validated.argv,
            environment: BTreeMap::from([(NO_PROXY.to_owned(), direct)]),
        })
    }

    async fn health(&self) -> Health {
        self.config_files.refresh_or_report(&self.context.registry);
        self.loaded.poll(self.config_files.files());
        if self.prepared_with.get() != self.serving.get() {
            // The child's caches may hold objects that the new cluster never had, at revisions that
            // the new cluster will reuse.
            self.context.restart_requester.request("etcd's cluster ID has changed");
        }
        let ((mut health, readyz), thawed) = tokio::join!(self.probes.poll(), Box::pin(self.check_thawed()));
        if let Err(why) = thawed {
            health.ready = ProbeOutcome::Failed(why);
        }
        if let (Some(response), Some(cluster)) = (&readyz, self.prepared_with.get()) {
            self.first_start.observe(response, cluster);
        }
        if let (Some(hibernator), ProbeOutcome::Passed) = (&self.hibernator, &health.ready) {
            // A starting API server accepts connections earlier, and responds with 403.
            hibernator.gate.open();
        }
        if health.ready.passed() {
            self.was_frozen.set(false);
            self.missing_keys.child_is_ready();
            self.deprecated.poll();
            if let Some(settings) = &self.settings {
                settings.record();
            }
            health.ready = self.admission.readiness().await;
        }
        health
    }

    async fn delay_shutdown(&self, _progress: &dyn Progress) {}

    async fn shutdown_is_futile(&self) -> String {
        no_quorum(self.configuration.shutdown_delay, async || self.etcd.read().await.map(drop).into()).await
    }

    async fn until_sleep(&self) -> String {
        let Some(hibernator) = &self.hibernator else { return pending().await };
        let why = hibernator.until_sleep(&self.recording).await;
        // Nothing may connect to a frozen child, and no earlier response may count after the thaw.
        self.recording.end();
        self.deprecated.reset();
        self.probes.reset();
        self.was_frozen.set(hibernator.freezes());
        why
    }

    fn freezes(&self) -> bool {
        self.was_frozen.get()
    }

    async fn until_wake(&self) -> String {
        let Some(hibernator) = &self.hibernator else { return pending().await };
        // The old child has no clients, but its controllers write with the old keys until it exits.
        let follow_keys = async {
            while self.context.registry.document().pid.is_some() {
                if self.was_frozen.get() {
                    self.config_files.refresh_or_report(&self.context.registry);
                    let _is_current = self.replace_if_outdated();
                }
                self.context.registry.next_check(HIBERNATION_POLL_INTERVAL).await;
            }
            self.loaded.follow(&self.config_files).await;
            pending().await
        };
        tokio::select! {
            why = hibernator.until_wake() => why,
            never = follow_keys => never,
        }
    }

    async fn on_exit(&self, _exit: ChildExit, _stopping: bool) {
        if let Some(hibernator) = &self.hibernator {
            hibernator.gate.close();
        }
        self.recording.end();
        self.deprecated.reset();
    }
}
