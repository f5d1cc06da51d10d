//! The errors that prevent collecting any status. An unresponsive Pod is a row, not an error.

use std::path::PathBuf;

/// A kube error as text. kube's errors repeat their causes in their own message.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct KubeMessage(pub(crate) String);

/// The status of a hosted control plane cannot be collected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostedError {
    /// The kubeconfig does not exist.
    #[error(
        "there is no kubeconfig {}; set --kubeconfig or KUBECONFIG to the management cluster's kubeconfig",
        path.display()
    )]
    NoKubeconfig {
        /// The missing file.
        path: PathBuf,
    },
    /// The kubeconfig or context is invalid.
    #[error("cannot use {origin}; check --kubeconfig and --context")]
    Kubeconfig {
        /// The file, and the context if one was given.
        origin: String,
        /// The cause.
        source: KubeMessage,
    },
    /// The proxy's URL is unusable. The message omits it, because it may contain a password.
    #[error("cannot use the proxy; set proxy-url or HTTPS_PROXY to an http://, https:// or socks5:// URL")]
    Proxy,
    /// A request to the management cluster failed.
    #[error("cannot {action} at the management cluster's API server {server}")]
    Call {
        /// The verb and the object.
        action: String,
        /// The URL of the API server.
        server: String,
        /// The cause.
        source: KubeMessage,
    },
    /// A request to the management cluster timed out.
    #[error(
        "cannot {action}: the management cluster's API server {server} did not respond within {timeout:?}; \
         increase --request-timeout"
    )]
    Timeout {
        /// The verb and the object.
        action: String,
        /// The URL of the API server.
        server: String,
        /// The time waited.
        timeout: std::time::Duration,
    },
    /// Authentication failed.
    #[error(
        "the management cluster's API server {server} rejected your credentials; log in again, or use another --context"
    )]
    Unauthorized {
        /// The URL of the API server.
        server: String,
    },
    /// An RBAC permission is missing.
    #[error(
        "you may not {verb} {resource} in namespace {namespace}; ask an administrator for a role with that \
         permission, such as the built-in role `edit`"
    )]
    Forbidden {
        /// The RBAC verb.
        verb: &'static str,
        /// The RBAC resource.
        resource: &'static str,
        /// The namespace.
        namespace: String,
    },
    /// The namespace does not exist.
    #[error("there is no namespace {namespace} at {server}; check --namespace and --context")]
    NoNamespace {
        /// The requested namespace.
        namespace: String,
        /// The URL of the API server.
        server: String,
    },
    /// The command needs a Pod of this release.
    #[error("control plane {0} is paused and has no Pods; to resume, set the value `paused` to false")]
    Paused(String),
    /// The namespace has no such release.
    #[error("there is no control plane {release} in namespace {namespace}; {hint}")]
    NoRelease {
        /// The requested release.
        release: String,
        /// The namespace.
        namespace: String,
        /// The existing releases, or how to find them.
        hint: String,
    },
}
