//! Classifies the failed checks of /readyz and /livez.

use supervisor_runtime::probes::health::HealthResponse;

/// Returns the checks of /livez that a restart could repair. A post-start hook that etcd blocks terminates
/// the process anyway. Any other response shows that the server is alive, such as 401 with a wrong clock.
pub(super) fn liveness_failure(livez: &HealthResponse) -> Option<String> {
    let own: Vec<_> = failed(livez).filter(|it| !is_etcd(it) && !it.starts_with("poststarthook/")).collect();
    if own.is_empty() {
        return None;
    }
    Some(format!("failed: {}", own.join(", ")))
}

/// Returns whether /readyz fails only because of etcd. A 504 names no checks, but counts, because
/// only etcd's checks take that long.
pub(super) fn only_etcd_fails(readyz: &HealthResponse) -> bool {
    matches!(readyz, HealthResponse::Failing(_) | HealthResponse::Other(504)) && failed(readyz).all(is_etcd)
}

/// Returns whether an etcd from `--etcd-servers-overrides` fails, about which our stored object
/// says nothing.
pub(super) fn another_etcd_fails(readyz: &HealthResponse) -> bool {
    failed(readyz).any(|it| it.starts_with("etcd-override"))
}

fn failed(response: &HealthResponse) -> impl Iterator<Item = &str> {
    let checks = if let HealthResponse::Failing(checks) = response { checks.as_slice() } else { &[] };
    checks.iter().map(String::as_str)
}

fn is_etcd(check: &str) -> bool {
    check == "etcd" || check.starts_with("etcd-")
}
