//! The addresses of the etcd that stores an API server's objects. No I/O.

use std::fmt;

use etcd_proxy::Endpoint;
use supervisor_runtime::ReplicaService;
use supervisor_runtime::config::{ConfigError, ensure};

/// The addresses of etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EtcdMembers {
    /// Client URLs: one per member, or one for all of them.
    pub(crate) urls: Vec<String>,
    /// The same, as the proxy needs them.
    pub(crate) endpoints: Vec<Endpoint>,
    replicas: Option<ReplicaService>,
}

impl EtcdMembers {
    /// Checks the `urls` of `setting`. `replicas` is a name with one address per member. With it, certificates
    /// are verified for the host of the single URL.
    pub(crate) fn new(
        setting: &str,
        urls: Vec<String>,
        replicas: Option<ReplicaService>,
    ) -> Result<Self, ConfigError> {
        let mut endpoints = Vec::new();
        for url in &urls {
            let endpoint = Endpoint::parse(url, replicas.as_ref());
            ensure(endpoint.is_some(), setting, format!("{url} is not of the form https://HOST:PORT"))?;
            endpoints.extend(endpoint);
        }
        Ok(Self { urls, endpoints, replicas })
    }
}

impl fmt::Display for EtcdMembers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.replicas {
            None => formatter.write_str(&self.urls.join(", ")),
            Some(replicas) => replicas.fmt(formatter),
        }
    }
}
