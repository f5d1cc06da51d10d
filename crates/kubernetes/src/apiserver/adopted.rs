//! The lifecycle hooks of an existing kube-apiserver that keeps its own flags
//! (`docs/design/api-servers.md#adoption`).

mod discovery;
pub(crate) mod flags;

use std::collections::BTreeMap;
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
use crate::apiserver::drain::until_futile;
use crate::apiserver::etcd_read::EtcdQuorum;
use crate::apiserver::flow_control::MainClient;
use crate::apiserver::health::Probes;
use crate::memory;

/// One adopted kube-apiserver.
#[derive(Debug)]
pub struct Adopted {
    flags: OwnFlags,
    arguments: Vec<String>,
    binary: UpstreamBinary,
    etcd: EtcdQuorum,
    probes: Probes,
    _discovery: AbortOnDropHandle<()>,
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
        let base =
            format!("https://{}", local_address(flags.listen_address.ip(), flags.listen_address.port()));
        let identities =
            || flags.probe_identities.iter().map(|it| paths.tls_files(*it, it.authority())).collect();
        let probe = |url| HealthProbe::adopted(url, identities());
        let supervisors = HealthClient::new(Duration::from_secs(1))?;
        let probes = Probes::new(&base, probe, etcd.clone(), supervisors, MainClient::default(), &context);
        let (arguments, binary) =
            (flags.arguments(paths), UpstreamBinary::new(context.child.program.clone()));
        let (url, callers): (String, Vec<TlsFiles>) = (format!("{base}/metrics"), identities());
        let requests = move || {
            let clients = callers.iter().filter_map(|it| unverified_probe_client(Some(it), TIMEOUT).ok());
            clients.map(|client| privileged(client.get(&url))).collect::<Vec<_>>()
        };
        let memory = memory::start(&context, requests, async || None);
        let discovery = tokio::task::spawn_local(discovery::run(etcd.clone(), context));
        Ok(Self {
            flags,
            arguments,
            binary,
            etcd,
            probes,
            _discovery: AbortOnDropHandle::new(discovery),
            _memory: memory,
        })
    }
}

impl Supervised for Adopted {
    async fn prepare(&self, progress: &dyn Progress) -> Result<ChildCommand, PrepareError> {
        self.probes.reset();
        let arguments = self.arguments.clone();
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
        self.probes.poll().await.0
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
        until_futile(self.flags.shutdown_delay, self.probes.storage.is_broken(), &self.etcd).await
    }

    async fn on_exit(&self, _exit: ChildExit, _stopping: bool) {}
}
