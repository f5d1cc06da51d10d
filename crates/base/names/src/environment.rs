//! Names of environment variables. Secrets are never passed in the environment.

/// The prefix of Pilothouse's variables. A child does not inherit them.
pub const PREFIX: &str = "PILOTHOUSE_";
/// The prefix of variables that etcd reads as flags.
pub const ETCD_PREFIX: &str = "ETCD_";
/// Go's soft memory limit. For children it defaults to 90% of the container's memory limit.
pub const GOMEMLIMIT: &str = "GOMEMLIMIT";
/// Idle seconds before client-go pings an HTTP/2 connection. The Kubernetes default is 30.
pub const HTTP2_READ_IDLE_TIMEOUT_SECONDS: &str = "HTTP2_READ_IDLE_TIMEOUT_SECONDS";
/// Seconds until client-go closes a connection after an unanswered ping. The default is 15.
pub const HTTP2_PING_TIMEOUT_SECONDS: &str = "HTTP2_PING_TIMEOUT_SECONDS";
/// The hosts that a Go program reaches without `HTTPS_PROXY`, separated by commas. `*` means all.
pub const NO_PROXY: &str = "NO_PROXY";
