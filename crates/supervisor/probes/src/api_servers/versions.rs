//! Queries /version on each API server, with a client certificate.

use std::net::SocketAddr;
use std::time::Duration;

use net_tls::TlsFiles;
use serde::Deserialize;
use supervisor_flags::{Release, VersionError};
use supervisor_runtime::ResolveError;
use tokio::task::JoinSet;

use crate::api_servers::{ApiServer, ServingApiServers};

/// The versions of the API servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerVersions {
    /// The name and version of each API server that responded, sorted.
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
struct VersionDocument {
    #[serde(rename = "gitVersion")]
    git_version: String,
}

impl ServingApiServers {
    /// Queries all API servers concurrently, each with this `timeout`.
    pub async fn versions(
        &self,
        files: &TlsFiles,
        timeout: Duration,
    ) -> Result<ServerVersions, VersionQueryError> {
        self.query_all(files, timeout, None).await
    }

    /// Queries only ready API servers. The others count as unresponsive, and so do the `lost`
    /// addresses, which are skipped: a starting API server can accept a connection two seconds
    /// before it responds.
    pub async fn versions_of_ready(
        &self,
        lost: &[SocketAddr],
        files: &TlsFiles,
        timeout: Duration,
    ) -> Result<ServerVersions, VersionQueryError> {
        self.query_all(files, timeout, Some(lost)).await
    }

    async fn query_all(
        &self,
        files: &TlsFiles,
        timeout: Duration,
        ready_except: Option<&[SocketAddr]>,
    ) -> Result<ServerVersions, VersionQueryError> {
        let mut servers = self.list().await?;
        let total = servers.len();
        let only_ready = ready_except.is_some();
        let lost = ready_except.unwrap_or_default();
        servers.retain(|server| !server.known_address().is_some_and(|address| lost.contains(&address)));
        let mut queries = JoinSet::new();
        for server in servers {
            let files = files.clone();
            queries.spawn(async move {
                let client = server.client(&files, timeout).ok()?;
                if only_ready {
                    get(&client, &server, "/readyz").await?;
                }
                let version_result = version(&client, &server).await?;
                Some((server.describe(), version_result))
            });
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

/// Returns the response if it is a success.
async fn get(client: &reqwest::Client, server: &ApiServer, path: &str) -> Option<reqwest::Response> {
    let response = client.get(format!("{}{path}", server.url())).send().await.ok()?;
    response.status().is_success().then_some(response)
}

/// Returns `None` if the API server does not respond.
async fn version(client: &reqwest::Client, server: &ApiServer) -> Option<Result<Release, VersionQueryError>> {
    let response = get(client, server, "/version").await?;
    let document: VersionDocument = response.json().await.ok()?;
    let version = Release::parse(&document.git_version);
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
        for (lost, is_waited_for) in [(&[][..], true), (&[address], false)] {
            let began = Instant::now();
            let versions = starting.versions_of_ready(lost, &files, timeout).await.unwrap();
            assert_eq!(versions, ServerVersions { versions: Vec::new(), unresponsive: 1 });
            // The connect timeout is a fraction of the request timeout and expires first.
            assert_eq!(began.elapsed() >= timeout / 4, is_waited_for, "{lost:?}: {:?}", began.elapsed());
        }
    }
}
