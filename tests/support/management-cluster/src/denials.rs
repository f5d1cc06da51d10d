//! Reads denied requests from the API servers' audit log, since their metrics do not count them.
//! The log has only the metadata of requests by service accounts outside `kube-system`.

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

/// The API server flags that enable the audit log.
pub(crate) fn arguments(layout: &Layout) -> [String; 2] {
    [
        format!("--audit-policy-file={}", policy(layout).display()),
        format!("--audit-log-path={}", log(layout).display()),
    ]
}

/// Writes the audit policy, which must exist before an API server starts.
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

/// One line for each request that was denied to a user whose name starts with `users`.
pub(crate) fn of(layout: &Layout, users: &str) -> Result<Vec<String>> {
    let log = log(layout);
    let text = std::fs::read_to_string(&log).map_err(ClusterError::path("read", &log))?;
    let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    Ok(events.filter_map(|event| denial(&event, users)).collect())
}

fn denial(event: &Value, users: &str) -> Option<String> {
    let user = event["user"]["username"].as_str().filter(|user| user.starts_with(users))?;
    let (verb, what) = (event["verb"].as_str()?, event["requestURI"].as_str()?);
    (event["responseStatus"]["code"] == 403).then(|| format!("{user} may not {verb} {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_denials_of_matching_users() {
        let event = |user: &str, code: u16| {
            let event = json!({
                "user": {"username": user}, "verb": "watch", "requestURI": "/api/v1/configmaps",
                "responseStatus": {"code": code},
            });
            denial(&event, "system:serviceaccount:tenant:demo-")
        };
        let own = "system:serviceaccount:tenant:demo-etcd";
        assert_eq!(event(own, 403), Some(format!("{own} may not watch /api/v1/configmaps")));
        assert_eq!(event(own, 200), None);
        assert_eq!(event("system:serviceaccount:tenant:reader", 403), None);
    }
}
