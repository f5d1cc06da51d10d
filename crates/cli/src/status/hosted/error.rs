//! The errors that prevent collecting any status. An unresponsive Pod is a row, not an error.

use std::path::PathBuf;

/// A kube error as text. kube's errors repeat their causes in their own message.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct KubeMessage(pub(crate) String);

/// The failures after which `list`, `wait` or `diagnose` can continue.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostedError {
    #[error(
        "there is no kubeconfig {}; set --kubeconfig or KUBECONFIG to the management cluster's kubeconfig",
        path.display()
    )]
    NoKubeconfig { path: PathBuf },
    #[error("cannot {action} at the management cluster's API server {server}")]
    Call { action: String, server: String, source: KubeMessage },
    #[error(
        "cannot {action}: the management cluster's API server {server} did not respond within {timeout:?}; \
         increase --request-timeout"
    )]
    Timeout { action: String, server: String, timeout: std::time::Duration },
    #[error(
        "the management cluster's API server {server} rejected your credentials; log in again, or use \
         another --context"
    )]
    Unauthorized { server: String },
    #[error(
        "you may not {verb} {resource} in namespace {namespace}; ask an administrator for a role with that \
         permission, such as the built-in role `edit`"
    )]
    Forbidden { verb: &'static str, resource: &'static str, namespace: String },
}
