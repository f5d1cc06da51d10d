//! Polls the health endpoints of upstream components.

mod response;

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;

use net_tls::{CachedClient, http_client};
use tokio_util::task::AbortOnDropHandle;

pub use response::HealthResponse;

/// kube-apiserver runs two etcd checks in sequence, and each takes 2 s to fail.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// One HTTPS health endpoint, polled without a client certificate. At most one request is in
/// flight.
#[derive(Debug)]
pub struct HealthProbe {
    url: String,
    authority: PathBuf,
    /// Cached even while connections are refused, because a starting child is polled ten times a
    /// second.
    client: RefCell<Option<CachedClient<reqwest::Client>>>,
    in_progress: RefCell<Option<AbortOnDropHandle<HealthResponse>>>,
}

impl HealthProbe {
    /// Returns a probe of `url` that verifies the server with the trust bundle `authority`.
    #[must_use]
    pub fn new(url: String, authority: PathBuf) -> Self {
        Self { url, authority, client: RefCell::new(None), in_progress: RefCell::new(None) }
    }

    /// Waits up to `wait` for a response. If none arrives, returns `None`, and the next call
    /// continues to wait for the same request. Dropping the future loses at most one response.
    pub async fn poll(&self, wait: Duration) -> Option<HealthResponse> {
        let earlier = self.in_progress.borrow_mut().take();
        let mut in_progress = match earlier {
            Some(in_progress) => in_progress,
            None => match self.client().await {
                Ok(client) => {
                    let url = self.url.clone();
                    AbortOnDropHandle::new(tokio::spawn(async move { get_health(&client, &url).await }))
                }
                Err(response) => return Some(response),
            },
        };
        match tokio::time::timeout(wait, &mut in_progress).await {
            Ok(Ok(response)) => Some(response),
            Ok(Err(_canceled)) => Some(HealthResponse::Unreachable("the request was canceled".to_owned())),
            Err(_elapsed) => {
                *self.in_progress.borrow_mut() = Some(in_progress);
                None
            }
        }
    }

    /// Drops the request in flight and all connections. Call this when the child has exited.
    pub fn reset(&self) {
        self.in_progress.borrow_mut().take();
        self.client.borrow_mut().take();
    }

    async fn client(&self) -> Result<reqwest::Client, HealthResponse> {
        let cached = self.client.take();
        let make = async || http_client(&self.authority, None, REQUEST_TIMEOUT);
        let cached = CachedClient::or_new(cached, &[&self.authority], make).await;
        let cached =
            cached.map_err(|error| HealthResponse::Unreachable(base_telemetry::error_chain(&error)))?;
        Ok(self.client.borrow_mut().insert(cached).client.clone())
    }
}

/// Requests a health endpoint once.
pub async fn get_health(client: &reqwest::Client, url: &str) -> HealthResponse {
    match client.get(url).send().await {
        Ok(response) => {
            let status = response.status().as_u16();
            HealthResponse::parse(status, &response.text().await.unwrap_or_default())
        }
        Err(error) => HealthResponse::Unreachable(describe_request_error(&error)),
    }
}

/// Returns the root cause of a failed request. reqwest's own message shows only the URL.
#[must_use]
pub fn describe_request_error(error: &reqwest::Error) -> String {
    if error.is_timeout() {
        return "request timed out".to_owned();
    }
    let mut cause: &dyn std::error::Error = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    let cause = cause.to_string();
    // rustls describes an abrupt close with a link that does not help in a status message.
    if cause.contains("close_notify") {
        "connection closed".to_owned()
    } else {
        format!("request failed: {cause}")
    }
}
