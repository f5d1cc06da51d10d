//! The errors of access to a hosted cluster.

use std::time::Duration;

use tokio::time::timeout;

use crate::status::{HostedError, describe_kube_error};

/// The hosted cluster cannot be reached, or does not issue a certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    /// The management cluster's kubeconfig cannot be used.
    #[error(transparent)]
    Management(#[from] HostedError),
    /// A request failed or timed out.
    #[error("cannot {action}: {cause}")]
    Request {
        /// The verb and the object.
        action: String,
        /// The API server's message, or the connection error.
        cause: String,
    },
    /// The admin kubeconfig was edited or damaged.
    #[error("{origin} is not an admin kubeconfig of Pilothouse: {reason}")]
    Kubeconfig {
        /// The file or Secret.
        origin: String,
        /// What is missing.
        reason: &'static str,
    },
    /// The release has no ready Pod of a component.
    #[error("no {component} of {release} is ready; run `pilothouse status --release {release}`")]
    NotReady {
        /// The component.
        component: base_names::Component,
        /// The release.
        release: String,
    },
    /// The certificate authority did not issue an emergency certificate.
    #[error("cannot get an emergency certificate; check the certificate-authority with `pilothouse status`")]
    Emergency(#[from] pki_certificates::RequestError),
    /// A temporary file cannot be written.
    #[error(transparent)]
    File(#[from] base_fs::FileError),
    /// A key or a signing request cannot be created.
    #[error("cannot create a certificate signing request")]
    Key(#[from] rcgen::Error),
    /// The request was approved, but not signed.
    #[error(
        "CertificateSigningRequest {name:?} was not signed: {reason}; check kube-controller-manager with \
         `pilothouse status`"
    )]
    NotSigned {
        /// The name of the request.
        name: String,
        /// The signer's message, or the timeout.
        reason: String,
    },
    /// The signer shortened the lifetime.
    #[error(
        "the cluster signs certificates for at most {}; reduce --ttl, or raise --cluster-signing-duration of \
         kube-controller-manager",
        as_flag_value(*.0)
    )]
    Shortened(Duration),
}

/// Formats whole minutes in units of fixed length, such as `365d` or `1h30m`.
fn as_flag_value(duration: Duration) -> String {
    let minutes = duration.as_secs() / 60;
    let parts = [(minutes / (24 * 60), "d"), (minutes / 60 % 24, "h"), (minutes % 60, "m")];
    let parts = parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count}{unit}"));
    parts.reduce(|text, part| text + &part).unwrap_or_else(|| "0m".to_owned())
}

/// Awaits a request for at most `limit`. `action` completes the phrase "cannot".
pub(crate) async fn request<T>(
    action: &str,
    limit: Duration,
    response: impl Future<Output = kube::Result<T>>,
) -> Result<T, AccessError> {
    let cause = match timeout(limit, response).await {
        Ok(Ok(value)) => return Ok(value),
        // A tenant's webhook or policy can choose the message.
        Ok(Err(kube::Error::Api(status))) => {
            format!("{} {}", status.code, base_telemetry::quoted(&status.message))
        }
        Ok(Err(error)) => describe_kube_error(&error),
        Err(_elapsed) => format!("no response within {limit:?}"),
    };
    Err(AccessError::Request { action: action.to_owned(), cause })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_lifetime_has_no_months() {
        let texts =
            [365 * 86_400, 5400, 86_459, 0].map(|seconds| as_flag_value(Duration::from_secs(seconds)));
        assert_eq!(texts, ["365d", "1h30m", "1d", "0m"]);
    }
}
