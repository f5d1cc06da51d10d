//! Awaits a request to an API server, and describes its failure.

use std::io;
use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::timeout;

use crate::status::describe_kube_error;

/// The API server has denied a request to this user.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Forbidden(String);

/// Whether the user lacks the permission for a [`request`] or for a file.
pub(crate) fn is_forbidden(error: &anyhow::Error) -> bool {
    let file_error = error.downcast_ref::<io::Error>().map(io::Error::kind);
    error.is::<Forbidden>() || file_error == Some(io::ErrorKind::PermissionDenied)
}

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
            let cause = format!("{} {}", status.code, base_telemetry::quoted(&status.message));
            if status.code == 403 {
                bail!(Forbidden(format!("cannot {action}: {cause}")));
            }
            cause
        }
        Ok(Err(error)) => describe_kube_error(&error),
        Err(_elapsed) => format!("no response within {limit:?}"),
    };
    bail!("cannot {action}: {cause}")
}
