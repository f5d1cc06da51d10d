//! Queries /version on each API server, with a client certificate.

use std::net::SocketAddr;
use std::time::Duration;

use net::tls::TlsFiles;
use reqwest::RequestBuilder;
use serde::Deserialize;
use supervisor_flags::{Release, VersionError};
use tokio::task::JoinSet;

use crate::ResolveError;
use crate::probes::api_servers::{ApiServer, ApiServerSupervisors, ServingApiServers};
use crate::probes::health::privileged;

/// The versions of the API servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerVersions {
    /// The name and effective version of each API server that responded, sorted.
    pub versions: Vec<(String, Release)>,
    /// The number of API servers that did not respond. They serve no clients, and check the version
    /// skew themselves when they start.
    pub unresponsive: usize,
}

/// A failure to query the API servers' versions.
#[derive(Debug, thiserror::Error)]
pub enum VersionQueryError {
    /// The API servers' name does not resolve.
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    /// The API server in the first field sent something other than a version.
    #[error("the API server at {0} reported an invalid version")]
    Invalid(String, #[source] VersionError),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VersionDocument {
    git_version: String,
    emulation_minor: Option<String>,
}

impl ServingApiServers {
    /// Queries all API servers concurrently with [`privileged`] requests, each with this `timeout`.
    pub async fn versions(
        &self,
        front_proxy: &TlsFiles,
        timeout: Duration,
    ) -> Result<ServerVersions, VersionQueryError> {
        self.query_all(&[], |server| query_privileged(server, front_proxy.clone(), timeout)).await
    }

    /// Queries the versions of the ready API servers. The others count as unresponsive.
    ///
    /// The `lost` addresses count as unresponsive without a query, because a starting API server can
    /// accept a connection two seconds before it responds.
    ///
    /// The `supervisors` are asked first, because the hosted cluster's RBAC may deny /version.
    pub async fn versions_of_ready(
        &self,
        lost: &[SocketAddr],
        supervisors: &ApiServerSupervisors,
        files: &TlsFiles,
        timeout: Duration,
    ) -> Result<ServerVersions, VersionQueryError> {
        let query = |server| query_if_ready(server, supervisors.clone(), files.clone(), timeout);
        self.query_all(lost, query).await
    }

    /// Runs `query` for each API server that is not `lost`. A server for which it returns `None` counts
    /// as unresponsive. One invalid version fails the whole call.
    async fn query_all<F: Future<Output = Option<Queried>> + Send + 'static>(
        &self,
        lost: &[SocketAddr],
        query: impl Fn(ApiServer) -> F,
    ) -> Result<ServerVersions, VersionQueryError> {
        let mut servers = self.list().await?;
        let total = servers.len();
        servers.retain(|server| !server.known_address().is_some_and(|address| lost.contains(&address)));

        let mut queries = JoinSet::new();
        for server in servers {
            let name = server.describe();
            let version = query(server);
            queries.spawn(async move { Some((name, version.await?)) });
        }

        let mut versions = Vec::new();
        while let Some(finished) = queries.join_next().await {
            if let Ok(Some((server, version_result))) = finished {
                versions.push((server, version_result?));
            }
        }
        versions.sort();
        Ok(ServerVersions { unresponsive: total - versions.len(), versions })
    }
}

/// The version that one API server reported.
type Queried = Result<Release, VersionQueryError>;

/// Returns the server's version, or `None` if it does not respond.
async fn query_privileged(server: ApiServer, front_proxy: TlsFiles, timeout: Duration) -> Option<Queried> {
    let client = server.client(&front_proxy, timeout).ok()?;
    let request = privileged(client.get(format!("{}/version", server.url())));
    query_version(request, &server).await
}

/// Returns the version from the server's supervisor, or else from the server itself. Returns `None` if
/// the server is not ready or does not respond.
async fn query_if_ready(
    server: ApiServer,
    supervisors: ApiServerSupervisors,
    files: TlsFiles,
    timeout: Duration,
) -> Option<Queried> {
    if let Some(status) = supervisors.status(&server).await
        && status.ready
        && let Some(reported) = &status.signals.kubernetes_version
        && let Ok(version) = Release::parse(reported)
    {
        return Some(Ok(version));
    }

    let client = server.client(&files, timeout).ok()?;
    let get = |path: &str| client.get(format!("{}{path}", server.url()));
    send_expecting_success(get("/readyz")).await?;
    query_version(get("/version"), &server).await
}

/// Returns the response if it is a success.
async fn send_expecting_success(request: RequestBuilder) -> Option<reqwest::Response> {
    request.send().await.ok().filter(|response| response.status().is_success())
}

/// Sends a request for /version. Returns `None` unless the response is a version document.
async fn query_version(request: RequestBuilder, server: &ApiServer) -> Option<Queried> {
    let response = send_expecting_success(request).await?;
    let body = crate::probes::body::beginning(response).await.ok()?;
    let document: VersionDocument = serde_json::from_str(&body).ok()?;
    let version = Release::served(&document.git_version, document.emulation_minor.as_deref());
    Some(version.map_err(|source| VersionQueryError::Invalid(server.describe(), source)))
}

#[cfg(test)]
mod tests {
    use base_fs::write_private;
    use tokio::net::TcpListener;
    use tokio::time::Instant;

    use super::*;

    /// Returns a self-signed identity.
    fn identity(directory: &std::path::Path) -> TlsFiles {
        let made = rcgen::generate_simple_self_signed(["client".to_owned()]).unwrap();
        let [certificate, key] = ["tls.crt", "tls.key"].map(|name| directory.join(name));
        write_private(&certificate, made.cert.pem().as_bytes()).unwrap();
        write_private(&key, made.signing_key.serialize_pem().as_bytes()).unwrap();
        TlsFiles { authority: certificate.clone(), certificate, key }
    }

    #[tokio::test]
    async fn a_lost_api_server_is_not_awaited() {
        let directory = tempfile::tempdir().unwrap();
        let files = identity(directory.path());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let starting = ServingApiServers::Listed(vec![format!("https://{address}")]);
        let timeout = Duration::from_secs(2);
        net::tls::install_provider();
        let supervisors = ApiServerSupervisors::new(starting.clone(), Vec::new()).unwrap();

        for (lost, is_waited_for) in [(&[][..], true), (&[address], false)] {
            let began = Instant::now();
            let versions = starting.versions_of_ready(lost, &supervisors, &files, timeout).await.unwrap();
            assert_eq!(versions, ServerVersions { versions: Vec::new(), unresponsive: 1 });
            // The connect timeout is a fraction of the request timeout and expires first.
            assert_eq!(began.elapsed() >= timeout / 4, is_waited_for, "{lost:?}: {:?}", began.elapsed());
        }
    }
}
