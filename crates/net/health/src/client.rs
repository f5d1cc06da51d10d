//! Asks another process' health endpoints, plain HTTP. One client for whoever wants to know: command, peers, replicas.
//! Refuses to wait or to retry: one question, one bounded answer.

use std::time::Duration;

use crate::StatusDocument;

/// The longest answer that is read. A document has a few KiB; an address that a Pod had before may be anybody's by now.
const LONGEST_BYTES: usize = 1024 * 1024;

/// A client of health endpoints; cheap to clone.
#[derive(Debug, Clone)]
pub struct HealthClient {
    http: reqwest::Client,
}

/// Why a health endpoint gave no answer.
#[derive(Debug, thiserror::Error)]
pub enum HealthClientError {
    /// The client could not be made.
    #[error("cannot make an HTTP client")]
    Client(#[source] reqwest::Error),
    /// Nobody answers, or not in time, or not as we do.
    #[error("no answer from {url}")]
    Unanswered {
        /// What was asked.
        url: String,
        /// What the client says.
        #[source]
        source: reqwest::Error,
    },
    /// Somebody else answers there.
    #[error("the answer from {url} is no status document")]
    Foreign {
        /// What was asked.
        url: String,
        /// What is wrong with it.
        #[source]
        source: serde_json::Error,
    },
    /// Somebody else answers there, at length.
    #[error("the answer from {url} is longer than {LONGEST_BYTES} bytes: it is no status document")]
    TooLong {
        /// What was asked.
        url: String,
    },
}

impl HealthClient {
    /// Each question ends after `limit` at the latest.
    pub fn new(limit: Duration) -> Result<Self, HealthClientError> {
        reqwest::Client::builder()
            // Plain HTTP only. The roots of the system are none of ours, and an image FROM scratch has none.
            .tls_certs_only([])
            .timeout(limit)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .build()
            .map(|http| Self { http })
            .map_err(HealthClientError::Client)
    }

    /// The status document behind `endpoint` (`http://host:port`).
    pub async fn status(&self, endpoint: &str) -> Result<StatusDocument, HealthClientError> {
        let url = url(endpoint, "statusz");
        let unanswered = |source| HealthClientError::Unanswered { url: url.clone(), source };
        let mut answer = self.http.get(&url).send().await.map_err(unanswered)?;
        let mut body = Vec::new();
        while let Some(part) = answer.chunk().await.map_err(unanswered)? {
            if body.len() + part.len() > LONGEST_BYTES {
                return Err(HealthClientError::TooLong { url });
            }
            body.extend_from_slice(&part);
        }
        serde_json::from_slice(&body).map_err(|source| HealthClientError::Foreign { url, source })
    }

    /// Whether `/readyz` behind `endpoint` says yes.
    pub async fn is_ready(&self, endpoint: &str) -> bool {
        self.says_yes(endpoint, "readyz").await
    }

    /// Whether `/livez` behind `endpoint` says yes.
    pub async fn is_alive(&self, endpoint: &str) -> bool {
        self.says_yes(endpoint, "livez").await
    }

    async fn says_yes(&self, endpoint: &str, path: &str) -> bool {
        let answer = self.http.get(url(endpoint, path)).send().await;
        answer.is_ok_and(|answer| answer.status().is_success())
    }
}

fn url(endpoint: &str, path: &str) -> String {
    format!("{}/{path}", endpoint.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Gives this answer to one question; the address where it does.
    async fn answering(body: Vec<u8>) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let _read = stream.read(&mut request).await.unwrap();
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
            stream.write_all(head.as_bytes()).await.unwrap();
            // The other side closes when it has had enough.
            let _closed = stream.write_all(&body).await;
        });
        format!("http://{address}")
    }

    #[tokio::test]
    async fn whoever_else_answers_is_neither_believed_nor_read_to_the_end() {
        net_tls::install_provider();
        let client = HealthClient::new(Duration::from_secs(10)).unwrap();
        let foreign = answering(b"<html>".to_vec()).await;
        let error = client.status(&foreign).await.unwrap_err();
        assert_eq!(error.to_string(), format!("the answer from {foreign}/statusz is no status document"));
        let endless = answering(vec![b' '; 4 * LONGEST_BYTES]).await;
        let error = client.status(&endless).await.unwrap_err();
        assert!(matches!(error, HealthClientError::TooLong { .. }), "{error}");
    }
}
