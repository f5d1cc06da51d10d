//! The time limits that the checks of a ServiceAccount token share.

use std::time::Duration;

/// Timeout for authenticating one request. Must be shorter than the client's timeout of 4 s.
pub(super) const AUTHN_TIMEOUT: Duration = Duration::from_secs(3);

/// Allowed clock skew in seconds. Same as in Kubernetes (go-jose `DefaultLeeway`, used by
/// `pkg/serviceaccount/claims.go`).
pub(super) const LEEWAY: i64 = 60;
