//! Connects an API server to etcd, and tracks which etcd cluster responds.

use std::cell::Cell;
use std::rc::Rc;

use base_wait::{Pace, Progress, wait_for};
use net::proxy::Proxy;
use pki_certificates::{Authority, Profile};
use supervisor_runtime::{Context, RuntimeError};
use tokio_util::task::AbortOnDropHandle;

use crate::apiserver::etcd::external::ExternalEtcd;
use crate::apiserver::etcd::proxy::EtcdMembers;
use crate::apiserver::etcd::read::{EtcdCluster, EtcdQuorum};

/// The path to etcd, which the supervisor and all its children share.
#[derive(Debug)]
pub(crate) struct EtcdAccess {
    pub(crate) quorum: EtcdQuorum,
    pub(crate) external: Option<Rc<ExternalEtcd>>,
    /// The etcd cluster that responded most recently.
    pub(crate) serving: Rc<Cell<Option<EtcdCluster>>>,
    _proxy: Option<Proxy>,
    /// Updates `serving` and reports a denial if there is no proxy to do so.
    _monitor: Option<AbortOnDropHandle<()>>,
    _external_monitor: Option<AbortOnDropHandle<()>>,
}

impl EtcdAccess {
    /// Starts polling `members`. Must be called in a `LocalSet`. Fails if the proxy cannot be started.
    pub(crate) fn start(members: &EtcdMembers, context: &Context) -> Result<Self, RuntimeError> {
        let files = context.paths.tls_files(Profile::ApiserverEtcdClient, Authority::Etcd);
        let serving = Rc::default();
        let is_external = context.config.etcd.external.is_enabled();

        let proxy = if is_external {
            // The child would verify the members' certificates for the proxy's address, 127.0.0.1.
            None
        } else {
            members.proxy(&files, Rc::clone(&serving), context.registry.clone())?
        };

        let endpoints = match &proxy {
            Some(proxy) => vec![format!("https://{}", proxy.address())],
            None => members.endpoints.clone(),
        };
        // An empty prefix means that the whole etcd belongs to this control plane.
        let prefix =
            if is_external { format!("{}/", context.config.etcd.external.prefix()) } else { String::new() };
        let quorum = EtcdQuorum {
            endpoints,
            proxy: proxy.as_ref().map(Proxy::watch),
            display_name: members.to_string(),
            files,
            prefix,
        };

        let external =
            if is_external { Some(Rc::new(ExternalEtcd::new(quorum.clone(), context)?)) } else { None };
        let external_monitor = external.clone().map(ExternalEtcd::monitor);
        let monitor = match &proxy {
            Some(_) => None,
            None => Some(quorum.clone().monitor(Rc::clone(&serving), context.registry.clone())),
        };

        Ok(Self {
            _external_monitor: external_monitor,
            _monitor: monitor,
            _proxy: proxy,
            quorum,
            external,
            serving,
        })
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
