//! Finds the individual API servers of a control plane and queries their versions. Each one is
//! addressed directly, because API servers behind one Service can differ.

mod supervisors;
mod versions;

use std::net::SocketAddr;
use std::time::Duration;

use net::tls::{TlsError, TlsFiles, http_client, http_client_for_address};
pub use supervisors::ApiServerSupervisors;
pub use versions::{ServerVersions, VersionQueryError};

use crate::{ReplicaService, ResolveError, RuntimeError};

/// The source of the API servers' addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServingApiServers {
    /// A fixed list of URLs.
    Listed(Vec<String>),
    /// The addresses of a DNS name, resolved for each query.
    Service {
        /// The name, with one address per API server.
        replicas: ReplicaService,
        /// The name that their certificates are verified for.
        server_name: String,
    },
}

/// One API server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApiServer {
    /// An API server at a URL.
    At(String),
    /// An API server at an address that its certificate does not name.
    Replica {
        /// The name that its certificate is verified for.
        server_name: String,
        /// Its address.
        address: SocketAddr,
    },
}

impl ServingApiServers {
    /// Returns the API servers of `replicas`, whose certificates name the host of the URL
    /// `api_server`.
    pub fn service(replicas: ReplicaService, api_server: &str) -> Result<Self, RuntimeError> {
        let url = reqwest::Url::parse(api_server).ok();
        match url.as_ref().and_then(reqwest::Url::domain) {
            Some(name) => Ok(Self::Service { replicas, server_name: name.to_owned() }),
            None => Err(RuntimeError::setting(
                format!(
                    "peers.kube-apiserver.url {api_server} has no DNS name to verify the replicas' \
                     certificates for"
                ),
                "use the form https://NAME:PORT, or list the API servers in peers.kube-apiserver.replicas",
            )),
        }
    }

    /// Returns whether there can be more than one API server, which makes failover possible.
    #[must_use]
    pub fn may_be_several(&self) -> bool {
        !matches!(self, Self::Listed(urls) if urls.len() == 1)
    }

    /// Returns the current API servers.
    pub async fn list(&self) -> Result<Vec<ApiServer>, ResolveError> {
        match self {
            Self::Listed(urls) => Ok(urls.iter().cloned().map(ApiServer::At).collect()),
            Self::Service { replicas, server_name } => {
                let replica = |address| ApiServer::Replica { server_name: server_name.clone(), address };
                Ok(replicas.resolve().await?.into_iter().map(replica).collect())
            }
        }
    }
}

impl ApiServer {
    /// Returns the API servers of the URL `api_server` as seen through a proxy at `address`.
    pub fn through(address: SocketAddr, api_server: &str) -> Self {
        let url = reqwest::Url::parse(api_server).ok();
        match url.as_ref().and_then(reqwest::Url::domain) {
            Some(name) => Self::Replica { server_name: name.to_owned(), address },
            // Every API server's certificate includes the loopback addresses.
            None => Self::At(format!("https://{address}")),
        }
    }

    /// Returns the address if it is known without a DNS lookup.
    pub(crate) fn known_address(&self) -> Option<SocketAddr> {
        match self {
            Self::Replica { address, .. } => Some(*address),
            Self::At(url) => url.trim_end_matches('/').strip_prefix("https://")?.parse().ok(),
        }
    }

    /// Resolves the address.
    pub async fn address(&self) -> Result<SocketAddr, ResolveError> {
        let text = match self {
            Self::Replica { address, .. } => return Ok(*address),
            Self::At(url) => url,
        };
        let missing = |cause| ResolveError::NoAddress(text.clone(), cause);

        let url = reqwest::Url::parse(text).map_err(|error| missing(Some(std::io::Error::other(error))))?;
        let (Some(host), Some(port)) = (url.host_str(), url.port_or_known_default()) else {
            return Err(missing(None));
        };

        match tokio::net::lookup_host((host.trim_matches(['[', ']']), port)).await {
            Ok(mut found) => found.next().ok_or_else(|| missing(None)),
            Err(error) => Err(missing(Some(error))),
        }
    }

    /// Returns the URL to dial. Unlike [`Self::url`], it contains the address.
    pub fn dial_url(&self) -> String {
        match self {
            Self::At(_) => self.url(),
            Self::Replica { address, .. } => format!("https://{address}"),
        }
    }

    /// Returns the TLS server name if it differs from the dialed host.
    pub fn server_name(&self) -> Option<&str> {
        match self {
            Self::At(_) => None,
            Self::Replica { server_name, .. } => Some(server_name),
        }
    }

    /// Returns a client for this API server, with a request `timeout`.
    pub fn client(&self, files: &TlsFiles, timeout: Duration) -> Result<reqwest::Client, TlsError> {
        match self {
            Self::At(_) => http_client(&files.authority, Some(files), timeout),
            Self::Replica { server_name, address } => {
                http_client_for_address(&files.authority, Some(files), timeout, server_name, *address)
            }
        }
    }

    /// Returns the URL with the name that the certificate is verified for.
    pub fn url(&self) -> String {
        match self {
            Self::At(url) => url.trim_end_matches('/').to_owned(),
            Self::Replica { server_name, address } => format!("https://{server_name}:{}", address.port()),
        }
    }

    /// Returns the URL or address, for messages.
    pub fn describe(&self) -> String {
        match self {
            Self::At(url) => url.clone(),
            Self::Replica { address, .. } => address.to_string(),
        }
    }
}

/// Returns the host of a URL, without the brackets of an IPv6 address.
pub fn url_host(url: &str) -> Option<String> {
    Some(reqwest::Url::parse(url).ok()?.host_str()?.trim_matches(['[', ']']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replicas(text: &str) -> ReplicaService {
        text.parse().unwrap()
    }

    #[tokio::test]
    async fn replicas_share_one_server_name() {
        let serving =
            ServingApiServers::service(replicas("127.0.0.7:6443"), "https://demo.n.svc:443").unwrap();
        let found = serving.list().await.unwrap();
        let expected = ApiServer::Replica {
            server_name: "demo.n.svc".into(),
            address: "127.0.0.7:6443".parse().unwrap(),
        };
        assert_eq!(found, [expected]);
        assert_eq!(found[0].url(), "https://demo.n.svc:6443");

        let error =
            ServingApiServers::service(replicas("a:1"), "https://10.0.0.1:443").unwrap_err().to_string();
        assert!(error.contains("10.0.0.1") && error.contains("NAME"), "{error}");
    }

    #[tokio::test]
    async fn a_proxy_keeps_the_server_name() {
        let proxy: SocketAddr = "127.0.0.1:4711".parse().unwrap();
        let named = ApiServer::through(proxy, "https://demo.n.svc:6443");
        assert_eq!(
            (named.dial_url().as_str(), named.server_name()),
            ("https://127.0.0.1:4711", Some("demo.n.svc"))
        );
        let unnamed = ApiServer::through(proxy, "https://127.0.0.1:6443");
        assert_eq!((unnamed.dial_url().as_str(), unnamed.server_name()), ("https://127.0.0.1:4711", None));
        for server in [named, unnamed] {
            assert_eq!(server.address().await.unwrap(), proxy);
        }
    }

    #[tokio::test]
    async fn a_name_without_an_address_is_reported() {
        // A label of 64 characters fails without a DNS query.
        let missing = format!("{}.invalid", "n".repeat(64));
        let replicas = replicas(&format!("{missing}:6443"));
        let serving = ServingApiServers::service(replicas, "https://demo.n.svc:6443").unwrap();
        let why = serving.list().await.unwrap_err().to_string();
        assert!(why.contains(&missing) && why.contains("has no address yet"), "{why}");
    }
}
