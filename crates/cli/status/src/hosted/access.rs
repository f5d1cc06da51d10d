//! Whose control plane is meant, and a client made of a person's kubeconfig.
//! Refuses to guess: no in-cluster credentials, no proxy from the environment.

use std::ffi::OsStr;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use base_names::is_dns_label;
use kube::Client;
use kube::config::{Config, KubeConfigOptions, Kubeconfig, KubeconfigError};

use crate::hosted::error::{HostedError, Said};

/// One control plane of a management cluster, and how to reach that cluster.
#[derive(Debug, Clone)]
pub struct Access {
    /// Its namespace; without one that of the context.
    pub namespace: Option<ObjectName>,
    /// Its name: `app.kubernetes.io/instance` of its Pods.
    pub release: ObjectName,
    /// The management cluster's kubeconfig; without one `$KUBECONFIG`, else `~/.kube/config`.
    pub kubeconfig: Option<PathBuf>,
    /// A context of it; without one its current one.
    pub context: Option<String>,
    /// How long the API server, and then each Pod, may take to answer.
    pub limit: Duration,
}

/// A name that can stand in a URL and in a label selector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectName(String);

/// Why a name is none.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{name}` is no name of a namespace or release: at most 63 lower-case letters, digits and `-`")]
pub struct ObjectNameError {
    name: String,
}

/// A client and what it knows of its cluster.
pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) server: String,
    pub(crate) namespace: String,
    pub(crate) context: Option<String>,
}

impl ObjectName {
    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for ObjectName {
    type Err = ObjectNameError;

    fn from_str(name: &str) -> Result<Self, ObjectNameError> {
        if is_dns_label(name) {
            Ok(Self(name.to_owned()))
        } else {
            Err(ObjectNameError { name: name.to_owned() })
        }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl Access {
    /// Reads the kubeconfig; nothing is asked yet, but for a credential plugin that the kubeconfig names.
    pub(crate) async fn connect(&self) -> Result<Connection, HostedError> {
        let unusable = |said: String| HostedError::Kubeconfig { origin: self.origin(), source: Said(said) };
        let read = match &self.kubeconfig {
            Some(path) => Kubeconfig::read_from(path),
            None => read_listed(&std::env::var_os("KUBECONFIG").unwrap_or_default()),
        };
        let kubeconfig = read.map_err(|error| match error {
            KubeconfigError::ReadConfig(source, path) if source.kind() == std::io::ErrorKind::NotFound => {
                HostedError::NoKubeconfig { path }
            }
            error => unusable(error.to_string()),
        })?;
        let proxy = self.proxy(&kubeconfig);
        let context = self.context.clone().or_else(|| kubeconfig.current_context.clone());
        let options = KubeConfigOptions { context, ..KubeConfigOptions::default() };
        let configuration = Config::from_custom_kubeconfig(kubeconfig, &options).await;
        let mut configuration = configuration.map_err(|error| unusable(error.to_string()))?;
        configuration.proxy_url = match proxy {
            Some(proxy) => {
                Some(proxy.parse().map_err(|error| unusable(format!("proxy-url {proxy}: {error}")))?)
            }
            // kube takes HTTPS_PROXY for every server, whatever NO_PROXY says.
            None => None,
        };
        configuration.connect_timeout = Some(self.limit);
        // A failure that people wait for is told at once; kube would repeat 429, 503 and 504 in silence.
        configuration.default_retry = false;
        let server = configuration.cluster_url.to_string();
        let namespace = match &self.namespace {
            Some(namespace) => namespace.to_string(),
            None => configuration.default_namespace.clone(),
        };
        let client = Client::try_from(configuration).map_err(|error| unusable(said(&error)))?;
        let server = server.trim_end_matches('/').to_owned();
        Ok(Connection { client, server, namespace, context: options.context })
    }

    /// `proxy-url` of the cluster that is meant.
    fn proxy(&self, kubeconfig: &Kubeconfig) -> Option<String> {
        let context = self.context.as_ref().or(kubeconfig.current_context.as_ref())?;
        let context = kubeconfig.contexts.iter().find(|named| &named.name == context)?.context.as_ref()?;
        let cluster = kubeconfig.clusters.iter().find(|named| named.name == context.cluster)?;
        cluster.cluster.as_ref()?.proxy_url.clone().filter(|proxy| !proxy.is_empty())
    }

    fn origin(&self) -> String {
        let file = match &self.kubeconfig {
            Some(path) => format!("the kubeconfig {}", path.display()),
            None => "the kubeconfig of the environment".to_owned(),
        };
        self.context.as_ref().map_or(file.clone(), |context| format!("{file} with context {context}"))
    }
}

/// What the files of a list say together. kubectl skips those that are not there, kube refuses the whole list.
fn read_listed(list: &OsStr) -> Result<Kubeconfig, KubeconfigError> {
    let mut there = std::env::split_paths(list).filter(|path| path.try_exists().unwrap_or(true)).peekable();
    if there.peek().is_none() {
        // Names the first that is missing; of an empty list it reads the default file.
        return Kubeconfig::read();
    }
    there.try_fold(Kubeconfig::default(), |merged, path| merged.merge(Kubeconfig::read_from(path)?))
}

/// What kube says, without repeating itself.
pub(crate) fn said(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => format!("{} {}", status.code, status.message),
        kube::Error::Service(cause) => base_telemetry::error_chain(cause.as_ref()),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests;
