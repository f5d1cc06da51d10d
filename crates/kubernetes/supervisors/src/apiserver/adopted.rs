//! The lifecycle hooks of an existing kube-apiserver that keeps its own flags
//! (`docs/design/api-servers.md#adoption`).

mod discovery;
pub(crate) mod flags;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use base_wait::{Pace, Progress, Silent, wait_for};
use net::health::HealthClient;
use net::tls::{TlsFiles, unverified_probe_client};
use pki_certificates::{Authority, Profile};
use supervisor_runtime::lifecycle::{
    ChildCommand, ChildExit, Health, PrepareError, RestartCheck, Supervised,
};
use supervisor_runtime::probes::health::{HealthProbe, privileged};
use supervisor_runtime::probes::memory::TIMEOUT;
use supervisor_runtime::probes::preflight::{UpstreamBinary, local_address, wait_for_port};
use supervisor_runtime::{Context, RuntimeError};
use tokio_util::task::AbortOnDropHandle;

use self::flags::OwnFlags;
use crate::apiserver::etcd::read::{EtcdQuorum, EtcdReader};
use crate::apiserver::health::drain::until_futile;
use crate::apiserver::health::flow_control::MainClient;
use crate::apiserver::health::probes::Probes;
use crate::apiserver::health::requests::Requests;
use crate::memory;

/// One adopted kube-apiserver.
#[derive(Debug)]
pub struct Adopted {
    flags: OwnFlags,
    arguments: Vec<String>,
    binary: UpstreamBinary,
    etcd: EtcdQuorum,
    /// The URL of the child.
    base: String,
    /// The client certificates that the child may accept from a probe.
    identities: Vec<TlsFiles>,
    supervisors: HealthClient,
    context: Context,
    /// Created by the first poll of each child.
    probes: RefCell<Option<Rc<Probes<Requests>>>>,
    _discovery: AbortOnDropHandle<()>,
    _etcd_monitor: AbortOnDropHandle<()>,
    _memory: AbortOnDropHandle<()>,
}

impl Adopted {
    /// Must be called in a `LocalSet`.
    pub(crate) fn new(flags: OwnFlags, context: Context) -> Result<Self, RuntimeError> {
        let paths = &context.paths;
        let etcd = EtcdQuorum {
            endpoints: flags.etcd_endpoints.clone(),
            proxy: None,
            prefix: format!("{}/", flags.etcd_prefix.trim_end_matches('/')),
            display_name: flags.etcd_endpoints.join(", "),
            files: paths.tls_files(Profile::ApiserverEtcdClient, Authority::Etcd),
        };
        let address = local_address(flags.listen_address.ip(), flags.listen_address.port());
        let base = format!("https://{address}");
        let identities: Vec<_> =
            flags.probe_identities.iter().map(|it| paths.tls_files(*it, it.authority())).collect();
        let supervisors = HealthClient::new(Duration::from_secs(1))?;

        let arguments = flags.arguments(paths);
        let binary = UpstreamBinary::new(context.child.program.clone());

        let memory = monitor_memory(&base, identities.clone(), &context);
        let discovery = tokio::task::spawn_local(discovery::run(etcd.clone(), context.clone()));

        Ok(Self {
            _etcd_monitor: etcd.clone().monitor(context.registry.clone()),
            flags,
            arguments,
            binary,
            etcd,
            base,
            identities,
            supervisors,
            context,
            probes: RefCell::default(),
            _discovery: AbortOnDropHandle::new(discovery),
            _memory: memory,
        })
    }

    fn new_probes(&self) -> Rc<Probes<Requests>> {
        let requests = Requests {
            child: HealthProbe::adopted(self.base.clone(), self.identities.clone()),
            etcd: self.etcd.clone(),
            etcd_reader: EtcdReader::default(),
            supervisors: self.supervisors.clone(),
            main_client: MainClient::default(),
            context: self.context.clone(),
        };
        Rc::new(Probes::new(requests, self.context.registry.clone()))
    }
}

/// Starts the memory warning of the child at the URL `base`. The `identities` are tried in order.
fn monitor_memory(base: &str, identities: Vec<TlsFiles>, context: &Context) -> AbortOnDropHandle<()> {
    let url = format!("{base}/metrics");
    let requests = move || {
        identities
            .iter()
            .filter_map(|identity| unverified_probe_client(Some(identity), TIMEOUT).ok())
            .map(|client| privileged(client.get(&url)))
            .collect::<Vec<_>>()
    };
    let no_largest_resources = async || None;
    memory::start(context, requests, no_largest_resources)
}

impl Supervised for Adopted {
    async fn prepare(&self, progress: &dyn Progress) -> Result<ChildCommand, PrepareError> {
        let arguments = self.arguments.clone();
        // The operator's own arguments are the whole command line here.
        self.binary.validate_flags(&arguments, &arguments, &Silent).await?;

        wait_for(&mut self.etcd.clone(), Pace::EAGER, progress).await;
        wait_for_port(self.flags.listen_address, progress).await?;

        Ok(ChildCommand {
            program: self.binary.program().to_owned(),
            arguments,
            environment: BTreeMap::new(),
        })
    }

    async fn health(&self) -> Health {
        let probes = Rc::clone(self.probes.borrow_mut().get_or_insert_with(|| self.new_probes()));
        let (health, _readyz) = probes.poll().await;
        health
    }

    async fn can_restart(&self) -> RestartCheck {
        // Without etcd, the next child would not start, and the other replicas may be unknown.
        match self.etcd.read().await {
            Ok(_) => RestartCheck::Allowed,
            Err(error) => RestartCheck::Wait(error.to_string()),
        }
    }

    async fn delay_shutdown(&self, _progress: &dyn Progress) {}

    async fn shutdown_is_futile(&self) -> String {
        let cannot_read = self.probes.take().is_some_and(|it| it.cannot_read());
        until_futile(self.flags.shutdown_delay, cannot_read, &self.etcd).await
    }

    async fn on_exit(&self, _exit: ChildExit, _stopping: bool) {
        self.probes.take();
    }
}
