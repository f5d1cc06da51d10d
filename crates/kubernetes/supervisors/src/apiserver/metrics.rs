//! Reads selected lines of kube-apiserver's /metrics and debug tables. The API server renders all
//! metrics for each request, so callers must keep scrapes rare.

use std::time::Duration;

use net::tls::{TlsError, TlsFiles, http_client};
use supervisor_runtime::probes::body::lines_starting_with;
use supervisor_runtime::probes::health::{describe_request_error, privileged};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The metrics cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScrapeError {
    #[error(transparent)]
    Client(#[from] TlsError),
    /// The cause is not a `source`, because the message already has its useful part.
    #[error("{}", describe_request_error(.0))]
    Request(reqwest::Error),
    #[error("{url} returned HTTP {status}")]
    Status { url: String, status: u16 },
}

/// Returns up to 64 KiB of the lines that start with one of `prefixes`.
pub(crate) async fn scrape(
    url: &str,
    front_proxy: &TlsFiles,
    prefixes: &[&str],
) -> Result<String, ScrapeError> {
    // A new client each time, because the certificate may have been renewed.
    let client = http_client(&front_proxy.authority, Some(front_proxy), TIMEOUT)?;
    let response = privileged(client.get(url)).send().await.map_err(ScrapeError::Request)?;
    if !response.status().is_success() {
        return Err(ScrapeError::Status { url: url.to_owned(), status: response.status().as_u16() });
    }
    lines_starting_with(response, prefixes).await.map_err(ScrapeError::Request)
}
