//! Connects to the management cluster with the Pod's ServiceAccount credentials.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base_fs::FileIdentity;
use tokio::time::Instant;

use crate::management_api::ManagementError;
use crate::management_api::breaker::Breaker;
use crate::tls::bearer_client;

// The kubelet sets these variables in every container.
const HOST: &str = "KUBERNETES_SERVICE_HOST";
const PORT: &str = "KUBERNETES_SERVICE_PORT";

/// How to reach the management cluster.
#[derive(Debug, Clone)]
pub struct ManagementAccess {
    /// The URL of its API server. `None` selects the one in the Pod's environment.
    pub url: Option<String>,
    /// The directory with the Pod's `token`, `ca.crt` and `namespace`.
    pub credentials: PathBuf,
}

/// A client for one namespace of the management cluster. Clones are cheap and share connections.
#[derive(Clone)]
pub struct ManagementApi {
    access: Arc<Access>,
    namespace: String,
    server: String,
}

struct Access {
    authority: PathBuf,
    token: PathBuf,
    cached: Mutex<Cached>,
    breaker: Mutex<Breaker>,
    created: Instant,
}

struct Cached {
    client: kube::Client,
    /// The identity of the CA bundle that the client was built with, or `None` if it was unknown.
    built_from: Option<FileIdentity>,
}

impl ManagementAccess {
    /// Returns whether this process would use the API server that a kubelet has put into its environment.
    pub fn is_from_pod(&self) -> bool {
        self.url.is_none() && std::env::var_os(HOST).is_some()
    }

    /// Creates a client without sending a request.
    pub fn connect(&self) -> Result<ManagementApi, ManagementError> {
        let server = self
            .url
            .clone()
            .or_else(|| from_environment(&std::env::var(HOST).ok()?, &std::env::var(PORT).ok()?))
            .ok_or(ManagementError::NoServer)?;
        let namespace = read_namespace(&self.credentials.join("namespace"))?;
        let authority = self.credentials.join("ca.crt");
        let token = self.credentials.join("token");

        // The identity is read first, so that a bundle that is replaced meanwhile is loaded again.
        let built_from = FileIdentity::of(&authority);
        let cached = Mutex::new(Cached { client: bearer_client(&server, &authority, &token)?, built_from });
        let access = Access { authority, token, cached, breaker: Mutex::default(), created: Instant::now() };
        Ok(ManagementApi { access: Arc::new(access), namespace, server })
    }
}

impl ManagementApi {
    /// Returns the Pod's namespace.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Returns the API server's URL, for use in messages.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Returns the underlying client. Call this for every request, because the client is rebuilt
    /// when the management cluster's CA bundle changes.
    pub fn client(&self) -> kube::Client {
        let access = &self.access;
        // A panic under the lock leaves the old client in place, which is still valid.
        let mut cached = access.cached.lock().unwrap_or_else(PoisonError::into_inner);

        // While the bundle is missing, the old client stays in use.
        let current = FileIdentity::of(&access.authority);
        let is_bundle_replaced = current.is_some() && current != cached.built_from;
        if is_bundle_replaced {
            match bearer_client(&self.server, &access.authority, &access.token) {
                Ok(client) => *cached = Cached { client, built_from: current },
                Err(error) => {
                    tracing::debug!(
                        %error,
                        "cannot load the management cluster's new CA bundle; keeping the old one"
                    );
                }
            }
        }
        cached.client.clone()
    }

    pub(crate) fn breaker(&self) -> MutexGuard<'_, Breaker> {
        self.access.breaker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The breaker's clock.
    pub(crate) fn now(&self) -> Duration {
        self.access.created.elapsed()
    }

    /// Returns the API for one kind of object in the Pod's namespace.
    pub fn objects<K>(&self) -> kube::Api<K>
    where
        K: kube::Resource<Scope = kube::core::NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        kube::Api::namespaced(self.client(), &self.namespace)
    }
}

impl std::fmt::Debug for ManagementApi {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("ManagementApi")
            .field("server", &self.server)
            .field("namespace", &self.namespace)
            .finish_non_exhaustive()
    }
}

fn read_namespace(path: &Path) -> Result<String, ManagementError> {
    let unreadable = |source| ManagementError::Namespace { path: path.to_owned(), source };
    let namespace = std::fs::read_to_string(path).map_err(unreadable)?.trim().to_owned();
    if namespace.is_empty() {
        return Err(unreadable(std::io::ErrorKind::InvalidData.into()));
    }
    Ok(namespace)
}

/// Builds the URL from the values of the kubelet's variables. Returns `None` if they are unusable.
/// `host` is an IP address, or a DNS name with some providers (Gardener, AKS).
fn from_environment(host: &str, port: &str) -> Option<String> {
    if host.is_empty() {
        return None;
    }

    let port: u16 = port.parse().ok()?;
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    Some(format!("https://{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_a_url_from_ipv4_ipv6_or_a_name() {
        assert_eq!(from_environment("10.96.0.1", "443").unwrap(), "https://10.96.0.1:443");
        assert_eq!(from_environment("fd00::1", "443").unwrap(), "https://[fd00::1]:443");
        assert_eq!(from_environment("api.example.com", "443").unwrap(), "https://api.example.com:443");
        assert_eq!(from_environment("10.96.0.1", "many"), None);
        assert_eq!(from_environment("", "443"), None);
    }

    #[test]
    fn missing_credentials_error_names_the_directory() {
        let directory = tempfile::tempdir().unwrap();
        let arguments = ManagementAccess {
            url: Some("https://10.96.0.1:443".into()),
            credentials: directory.path().to_owned(),
        };

        let error = arguments.connect().unwrap_err().to_string();
        assert!(error.contains(directory.path().to_str().unwrap()), "{error}");
        assert!(error.contains("projected"), "{error}");
    }
}
