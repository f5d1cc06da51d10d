//! Reads selected lines of kube-apiserver's /metrics. The API server renders all metrics for each
//! request, so callers must keep scrapes rare.

use std::time::Duration;

use net::tls::{TlsFiles, http_client};
use supervisor_runtime::probes::body::lines_starting_with;
use supervisor_runtime::probes::health::{describe_request_error, privileged};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns up to 64 KiB of the lines that start with one of `prefixes`. The error is a status message.
pub(crate) async fn scrape(url: &str, front_proxy: &TlsFiles, prefixes: &[&str]) -> Result<String, String> {
    // A new client each time, because the certificate may have been renewed.
    let client = http_client(&front_proxy.authority, Some(front_proxy), TIMEOUT)
        .map_err(|error| base_telemetry::error_chain(&error))?;
    let response =
        privileged(client.get(url)).send().await.map_err(|error| describe_request_error(&error))?;
    if !response.status().is_success() {
        return Err(format!("{url} returned HTTP {}", response.status().as_u16()));
    }
    lines_starting_with(response, prefixes).await.map_err(|error| describe_request_error(&error))
}
