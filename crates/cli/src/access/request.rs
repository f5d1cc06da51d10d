//! Awaits a request to an API server, and describes its failure.

use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::timeout;

use crate::status::describe_kube_error;

/// Awaits a request for at most `limit`. `action` completes the phrase "cannot".
pub(crate) async fn request<T>(
    action: &str,
    limit: Duration,
    response: impl Future<Output = kube::Result<T>>,
) -> Result<T> {
    let cause = match timeout(limit, response).await {
        Ok(Ok(value)) => return Ok(value),
        // A tenant's webhook or policy can choose the message.
        Ok(Err(kube::Error::Api(status))) => {
            format!("{} {}", status.code, base_telemetry::quoted(&status.message))
        }
        Ok(Err(error)) => describe_kube_error(&error),
        Err(_elapsed) => format!("no response within {limit:?}"),
    };
    bail!("cannot {action}: {cause}")
}
