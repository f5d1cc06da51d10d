//! Derives liveness from kube-apiserver's /livez. Checks that depend on etcd are ignored: a restart
//! would not repair etcd, and all API servers would restart together. No I/O.

use net::health::ProbeOutcome;
use supervisor_runtime::probes::health::HealthResponse;

/// Returns whether the API server itself is alive. Post-start hooks are ignored, because a hook
/// that etcd blocks terminates the process after 30 s anyway.
pub(crate) fn alive(response: &HealthResponse) -> ProbeOutcome {
    match response {
        // Any response shows that the server is alive, such as 401 with a wrong clock or 429
        // during a drain.
        HealthResponse::Healthy | HealthResponse::Other(_) => ProbeOutcome::Passed,
        HealthResponse::Failing(checks) => {
            let own: Vec<&str> =
                checks.iter().map(String::as_str).filter(|check| !waits_for_etcd(check)).collect();
            if own.is_empty() {
                ProbeOutcome::Passed
            } else {
                ProbeOutcome::Failed(format!("failed: {}", own.join(", ")))
            }
        }
        HealthResponse::TimedOut | HealthResponse::Unreachable(_) => {
            ProbeOutcome::Failed(response.to_string())
        }
    }
}

fn waits_for_etcd(check: &str) -> bool {
    is_etcd_check(check) || check.starts_with("poststarthook/")
}

/// Returns whether a check tests only etcd.
pub(crate) fn is_etcd_check(check: &str) -> bool {
    check == "etcd" || check.starts_with("etcd-")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failing(checks: &[&str]) -> HealthResponse {
        HealthResponse::Failing(checks.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn etcd_never_counts_against_the_api_server() {
        assert_eq!(alive(&failing(&["etcd"])), ProbeOutcome::Passed);
        assert_eq!(
            alive(&failing(&["etcd", "etcd-override-0", "poststarthook/rbac/bootstrap-roles"])),
            ProbeOutcome::Passed
        );
        assert_eq!(alive(&HealthResponse::Other(403)), ProbeOutcome::Passed);
    }

    #[test]
    fn its_own_checks_and_a_timeout_fail_liveness() {
        assert_eq!(alive(&failing(&["etcd", "log"])), ProbeOutcome::Failed("failed: log".to_owned()));
        assert!(!alive(&HealthResponse::TimedOut).passed());
    }
}
