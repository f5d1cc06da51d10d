//! Selects a hosted control plane and builds a client from the user's kubeconfig.
//!
//! In-cluster credentials and proxy environment variables are not used.

use std::ffi::OsStr;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use base_names::is_dns_label;
use kube::Client;
use kube::config::{Config, KubeConfigOptions, Kubeconfig, KubeconfigError};

use crate::hosted::error::{HostedError, KubeMessage};

/// Identifies a hosted control plane and how to reach its management cluster.
#[derive(Debug, Clone)]
pub struct Access {
    /// The namespace. Defaults to the context's namespace.
    pub namespace: Option<ObjectName>,
    /// The value of the Pods' `app.kubernetes.io/instance` label.
    pub release: ObjectName,
    /// The management cluster's kubeconfig. Defaults to `$KUBECONFIG`, then `~/.kube/config`.
    pub kubeconfig: Option<PathBuf>,
    /// The kubeconfig context. Defaults to the current context.
    pub context: Option<String>,
    /// The timeout for each request to the API server or a Pod.
    pub timeout: Duration,
}

/// A DNS label, which is safe to use in a URL and in a label selector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectName(String);

/// The text is not a valid [`ObjectName`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid namespace or release name `{name}`: use at most 63 lowercase letters, digits and `-`")]
pub struct ObjectNameError {
    name: String,
}

/// A client and the kubeconfig values that it was built from.
pub struct Connection {
    /// The client of the management cluster.
    pub client: Client,
    pub(crate) server: String,
    /// The namespace of the release.
    pub namespace: String,
    pub(crate) context: Option<String>,
}

impl ObjectName {
    /// Returns the name as a string.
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
    /// Reads the kubeconfig and runs its credential plugin, if any. Sends no request.
    pub async fn connect(&self) -> Result<Connection, HostedError> {
        let unusable =
            |message: String| HostedError::Kubeconfig { origin: self.origin(), source: KubeMessage(message) };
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
            // kube would use HTTPS_PROXY for every server and ignore NO_PROXY.
            None => None,
        };
        configuration.connect_timeout = Some(self.timeout);
        // Report failures at once. kube would silently retry 429, 503 and 504.
        configuration.default_retry = false;
        let server = configuration.cluster_url.to_string();
        let namespace = match &self.namespace {
            Some(namespace) => namespace.to_string(),
            None => configuration.default_namespace.clone(),
        };
        let client = Client::try_from(configuration).map_err(|error| unusable(describe(&error)))?;
        let server = server.trim_end_matches('/').to_owned();
        Ok(Connection { client, server, namespace, context: options.context })
    }

    /// Returns the `proxy-url` of the selected cluster.
    fn proxy(&self, kubeconfig: &Kubeconfig) -> Option<String> {
        let context = self.context.as_ref().or(kubeconfig.current_context.as_ref())?;
        let context = kubeconfig.contexts.iter().find(|named| &named.name == context)?.context.as_ref()?;
        let cluster = kubeconfig.clusters.iter().find(|named| named.name == context.cluster)?;
        cluster.cluster.as_ref()?.proxy_url.clone().filter(|proxy| !proxy.is_empty())
    }

    fn origin(&self) -> String {
        let file = match &self.kubeconfig {
            Some(path) => format!("the kubeconfig {}", path.display()),
            None => "the default kubeconfig".to_owned(),
        };
        self.context.as_ref().map_or(file.clone(), |context| format!("{file} with context {context}"))
    }
}

/// Merges a list of kubeconfigs and skips missing files, like kubectl. kube would reject the list.
fn read_listed(list: &OsStr) -> Result<Kubeconfig, KubeconfigError> {
    let mut existing =
        std::env::split_paths(list).filter(|path| path.try_exists().unwrap_or(true)).peekable();
    if existing.peek().is_none() {
        // This names the first missing file, or reads the default file if the list is empty.
        return Kubeconfig::read();
    }
    existing.try_fold(Kubeconfig::default(), |merged, path| merged.merge(Kubeconfig::read_from(path)?))
}

/// Formats a kube error without the causes that it would repeat.
#[must_use]
pub fn describe(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => format!("{} {}", status.code, status.message),
        kube::Error::Service(cause) => base_telemetry::error_chain(cause.as_ref()),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests;
