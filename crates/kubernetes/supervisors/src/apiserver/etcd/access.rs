//! Connects an API server to etcd, and tracks which etcd cluster responds.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use base_names::files::CONFIGURATION;
use base_wait::{Pace, Progress, wait_for};
use etcd_planner::stored::KeySpace;
use etcd_proxy::{Confirmed, ProbeError, Proxy, Settings};
use net::tls::TlsFiles;
use pki_certificates::{Authority, Profile};
use supervisor_runtime::{Context, RuntimeError};
use tokio_util::task::AbortOnDropHandle;

use crate::apiserver::etcd::denial::ProbeDenials;
use crate::apiserver::etcd::external::ExternalEtcd;
use crate::apiserver::etcd::members::EtcdMembers;
use crate::apiserver::etcd::overrides::Overrides;
use crate::apiserver::etcd::read::{EtcdCluster, EtcdQuorum, probe_key};
use crate::apiserver::etcd::socket::Socket;

/// The path to etcd, which the supervisor and all its children share.
#[derive(Debug)]
pub(crate) struct EtcdAccess {
    pub(crate) quorum: EtcdQuorum,
    pub(crate) external: Option<Rc<ExternalEtcd>>,
    /// The etcd cluster that responded most recently.
    pub(crate) serving: Rc<Cell<Option<EtcdCluster>>>,
    main: Listening,
    overrides: Overrides,
    /// One for each cluster in `overrides`.
    others: Vec<Listening>,
    _external_monitor: Option<AbortOnDropHandle<()>>,
}

/// A proxy and its socket.
#[derive(Debug)]
struct Listening {
    proxy: Proxy,
    socket: Socket,
}

/// What all proxies of an API server have in common.
struct Proxies<'a> {
    context: &'a Context,
    files: &'a TlsFiles,
    health_key: &'a str,
}

impl Proxies<'_> {
    /// Starts the proxy for one cluster. `suffix` tells its socket and its detail from those of the others.
    fn start(
        &self,
        members: &EtcdMembers,
        suffix: &str,
        probe_key: String,
        observer: impl Fn(&Result<Confirmed, ProbeError>) + 'static,
    ) -> Result<Listening, RuntimeError> {
        let directory = self.context.paths.runtime_directory().join(CONFIGURATION);
        let (socket, listener) =
            Socket::listen(&directory, &format!("etcd{suffix}.sock")).map_err(|error| {
                RuntimeError::setting(
                    format!("cannot create a socket in {}: {error}", directory.display()),
                    "use a writable instance.runtimeDirectory on a local file system",
                )
            })?;

        let settings = Settings {
            endpoints: members.endpoints.clone(),
            files: self.files.clone(),
            probe_key,
            health_key: self.health_key.to_owned(),
            registry: self.context.registry.clone(),
            detail: format!("etcdMembers{suffix}"),
        };
        Ok(Listening { proxy: Proxy::start(listener, settings, observer), socket })
    }
}

impl EtcdAccess {
    /// Starts the proxies and their probes. Must be called in a `LocalSet`.
    pub(crate) fn start(members: &EtcdMembers, context: &Context) -> Result<Self, RuntimeError> {
        let files = context.paths.tls_files(Profile::ApiserverEtcdClient, Authority::Etcd);
        let is_external = context.config.etcd.external.is_enabled();
        // An empty prefix means that the whole etcd belongs to this control plane.
        let prefix =
            if is_external { format!("{}/", context.config.etcd.external.prefix()) } else { String::new() };
        let own_prefix = supervisor_flags::etcd_prefix(&context.child.extra_arguments);
        let health_key = KeySpace::new(if is_external { &prefix } else { &own_prefix }).key("health");
        let proxies = Proxies { context, files: &files, health_key: &health_key };

        let serving: Rc<Cell<_>> = Rc::default();
        let last_cluster = Rc::clone(&serving);
        let denials = ProbeDenials::new(context.registry.clone(), prefix.clone());
        let main = proxies.start(members, "", probe_key(&prefix), move |result| {
            if let Ok(confirmed) = result {
                last_cluster.set(Some(EtcdCluster(confirmed.cluster)));
            }
            denials.observe(result);
        })?;

        // kube-apiserver's own health checks report on these. Its user may read no other key there.
        let overrides = Overrides::of(&context.child.extra_arguments)?;
        let mut others = Vec::new();
        for (number, cluster) in (1..).zip(&overrides.clusters) {
            others.push(proxies.start(cluster, &format!("{number}"), health_key.clone(), |_| ())?);
        }

        let quorum = EtcdQuorum {
            endpoints: members.urls.clone(),
            proxy: Some(main.proxy.handle()),
            display_name: members.to_string(),
            files,
            prefix,
        };
        let external =
            if is_external { Some(Rc::new(ExternalEtcd::new(quorum.clone(), context)?)) } else { None };
        let external_monitor = external.clone().map(ExternalEtcd::monitor);
        Ok(Self { _external_monitor: external_monitor, main, overrides, others, quorum, external, serving })
    }

    /// Returns the socket for `--etcd-servers`.
    pub(crate) fn socket(&self) -> &Path {
        &self.main.socket.path
    }

    /// Returns the operator's `arguments`, with sockets as the servers in `--etcd-servers-overrides`.
    pub(crate) fn with_sockets(&self, arguments: &[String]) -> Vec<String> {
        let sockets: Vec<PathBuf> = self.others.iter().map(|it| it.socket.path.clone()).collect();
        self.overrides.apply(arguments, &sockets)
    }

    /// Gives the next child new connections, which may be the purpose of its restart.
    pub(crate) fn child_has_exited(&self) {
        for listening in self.others.iter().chain([&self.main]) {
            listening.proxy.retire_connections();
        }
    }

    /// Waits until etcd has a quorum and, if it is external, passes its checks.
    pub(crate) async fn until_usable(&self, progress: &dyn Progress) -> EtcdCluster {
        match &self.external {
            Some(external) => external.until_usable(progress).await,
            None => wait_for(&mut self.quorum.clone(), Pace::EAGER, progress).await,
        }
    }

    /// Returns whether the latest response came from another cluster than `cluster`.
    pub(crate) fn has_replaced(&self, cluster: EtcdCluster) -> bool {
        self.serving.get() != Some(cluster)
    }
}
