//! The version of each API server that serves, asked at /version with a client certificate.
//! Refuses to count who does not answer: it serves nobody, and its own start will tell.

use std::net::SocketAddr;
use std::time::Duration;

use net_tls::TlsFiles;
use serde::Deserialize;
use supervisor_flags::Release;
use tokio::task::JoinSet;

use crate::api_servers::{ApiServer, ServingApiServers};

/// What those said that were asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnsweredVersions {
    /// Who answered, in order, with the version.
    pub answered: Vec<(String, Release)>,
    /// How many did not answer.
    pub silent: usize,
}

#[derive(Deserialize)]
struct VersionDocument {
    #[serde(rename = "gitVersion")]
    git_version: String,
}

impl ServingApiServers {
    /// Asks all of them at once, each for at most `limit`; the error says why nobody can be asked, or who says something
    /// that is no version.
    pub async fn versions(&self, files: &TlsFiles, limit: Duration) -> Result<AnsweredVersions, String> {
        self.ask_all(files, limit, None).await
    }

    /// The same of those that are ready. The others serve nobody yet, or nobody new any more: they count as silent, and so do
    /// the `lost`, who are not asked. An API server that starts may take a connection two seconds before it answers.
    pub async fn versions_of_ready(
        &self,
        lost: &[SocketAddr],
        files: &TlsFiles,
        limit: Duration,
    ) -> Result<AnsweredVersions, String> {
        self.ask_all(files, limit, Some(lost)).await
    }

    async fn ask_all(
        &self,
        files: &TlsFiles,
        limit: Duration,
        ready_beside: Option<&[SocketAddr]>,
    ) -> Result<AnsweredVersions, String> {
        let mut servers = self.now().await?;
        let asked_of = servers.len();
        let only_ready = ready_beside.is_some();
        let lost = ready_beside.unwrap_or_default();
        servers.retain(|server| !server.known_address().is_some_and(|address| lost.contains(&address)));
        let mut asked = JoinSet::new();
        for server in servers {
            let files = files.clone();
            asked.spawn(async move {
                let client = server.client(&files, limit).ok()?;
                if only_ready {
                    answered(&client, &server, "/readyz").await?;
                }
                let answer = version(&client, &server).await?;
                Some((server.described(), answer))
            });
        }
        let mut answered = Vec::new();
        while let Some(finished) = asked.join_next().await {
            if let Ok(Some((server, answer))) = finished {
                answered.push((server, answer?));
            }
        }
        answered.sort();
        Ok(AnsweredVersions { silent: asked_of - answered.len(), answered })
    }
}

/// None when it does not answer, or not well.
async fn answered(client: &reqwest::Client, server: &ApiServer, path: &str) -> Option<reqwest::Response> {
    let response = client.get(format!("{}{path}", server.url())).send().await.ok()?;
    response.status().is_success().then_some(response)
}

/// None when it does not answer; an error when what it says is no version.
async fn version(client: &reqwest::Client, server: &ApiServer) -> Option<Result<Release, String>> {
    let response = answered(client, server, "/version").await?;
    let document: VersionDocument = response.json().await.ok()?;
    let version = Release::parse(&document.git_version);
    Some(version.map_err(|error| format!("{}: {error}", server.described())))
}

#[cfg(test)]
mod tests {
    use base_fs::write_private;
    use tokio::net::TcpListener;
    use tokio::time::Instant;

    use super::*;

    /// A certificate that is its own authority.
    fn identity(directory: &std::path::Path) -> TlsFiles {
        let made = rcgen::generate_simple_self_signed(["somebody".to_owned()]).unwrap();
        let [certificate, key] = ["tls.crt", "tls.key"].map(|name| directory.join(name));
        write_private(&certificate, made.cert.pem().as_bytes()).unwrap();
        write_private(&key, made.signing_key.serialize_pem().as_bytes()).unwrap();
        TlsFiles { authority: certificate.clone(), certificate, key }
    }

    #[tokio::test]
    async fn one_that_takes_connections_and_does_not_answer_holds_nobody_up_once_it_is_lost() {
        let directory = tempfile::tempdir().unwrap();
        let files = identity(directory.path());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let starting = ServingApiServers::Listed(vec![format!("https://{address}")]);
        let limit = Duration::from_secs(2);
        for (lost, is_waited_for) in [(&[][..], true), (&[address], false)] {
            let began = Instant::now();
            let versions = starting.versions_of_ready(lost, &files, limit).await.unwrap();
            assert_eq!(versions, AnsweredVersions { answered: Vec::new(), silent: 1 });
            // A part of it is for the connection, and over first.
            assert_eq!(began.elapsed() >= limit / 4, is_waited_for, "{lost:?}: {:?}", began.elapsed());
        }
    }
}
