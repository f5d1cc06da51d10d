//! Durations on which rooms that do not know each other rest.

use std::time::Duration;

/// Longest life of a request to a kube-apiserver but watches and the like: its --request-timeout, at upstream's default. A
/// drain waits so long for requests, and a rotation for those that may still write with the old key.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
