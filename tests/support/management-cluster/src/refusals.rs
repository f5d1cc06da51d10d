//! What the API servers refused, and to whom: their audit log, which holds nobody but service accounts outside of `kube-system`.
//! Their metrics do not count requests that authorization refuses. Refuses to record what was in a request.

use std::path::PathBuf;

use serde_json::{Value, json};

use crate::error::{ClusterError, Result};
use crate::layout::Layout;

fn policy(layout: &Layout) -> PathBuf {
    layout.manifests().join("audit-policy.json")
}

fn log(layout: &Layout) -> PathBuf {
    layout.root.join("audit.log")
}

/// What an API server is told that keeps the log.
pub(crate) fn arguments(layout: &Layout) -> [String; 2] {
    [
        format!("--audit-policy-file={}", policy(layout).display()),
        format!("--audit-log-path={}", log(layout).display()),
    ]
}

/// Writes what those arguments name; needed before an API server starts.
pub(crate) fn prepare(layout: &Layout) -> Result<()> {
    let content = json!({
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": ["RequestReceived", "ResponseStarted"],
        "rules": [
            { "level": "None", "userGroups": ["system:serviceaccounts:kube-system"] },
            { "level": "Metadata", "userGroups": ["system:serviceaccounts"] },
            { "level": "None" },
        ],
    });
    Ok(base_fs::write_private(&policy(layout), content.to_string().as_bytes())?)
}

/// What was refused to users whose names begin so, a line each.
pub(crate) fn of(layout: &Layout, users: &str) -> Result<Vec<String>> {
    let log = log(layout);
    let text = std::fs::read_to_string(&log).map_err(ClusterError::path("read", &log))?;
    let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    Ok(events.filter_map(|event| refusal(&event, users)).collect())
}

fn refusal(event: &Value, users: &str) -> Option<String> {
    let user = event["user"]["username"].as_str().filter(|user| user.starts_with(users))?;
    let (verb, what) = (event["verb"].as_str()?, event["requestURI"].as_str()?);
    (event["responseStatus"]["code"] == 403).then(|| format!("{user} may not {verb} {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refusals_of_whom_was_asked_for_are_told() {
        let event = |user: &str, code: u16| {
            let event = json!({
                "user": {"username": user}, "verb": "watch", "requestURI": "/api/v1/configmaps",
                "responseStatus": {"code": code},
            });
            refusal(&event, "system:serviceaccount:tenant:demo-")
        };
        let own = "system:serviceaccount:tenant:demo-etcd";
        assert_eq!(event(own, 403), Some(format!("{own} may not watch /api/v1/configmaps")));
        assert_eq!(event(own, 200), None);
        assert_eq!(event("system:serviceaccount:tenant:reader", 403), None);
    }
}
