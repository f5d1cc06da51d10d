//! Rejects authorization settings that would lock all kubelets out. No I/O.
//!
//! Kubelets have no RBAC permissions, and the control plane's own probes would still pass. The rule also
//! holds without nodes, because no node could join.

use serde::Deserialize;
use supervisor_flags::flag_entries;

use super::rules::RejectedChange;

#[derive(Deserialize)]
struct Configuration {
    authorizers: Vec<Authorizer>,
}

#[derive(Deserialize)]
struct Authorizer {
    r#type: String,
}

/// Checks `--authorization-mode` in the extra `arguments` of kube-apiserver, and the content of the file
/// that `--authorization-config` names. kube-apiserver itself reports an invalid file.
pub fn check_authorizers(arguments: &[String], file: Option<&[u8]>) -> Result<(), RejectedChange> {
    let (flag, authorizers) = match file.map(serde_saphyr::from_slice::<Configuration>) {
        Some(Ok(parsed)) => ("config", parsed.authorizers.into_iter().map(|it| it.r#type).collect()),
        _ => ("mode", flag_entries(arguments, "authorization-mode").unwrap_or_default()),
    };

    // Without authorizers, the operator has either kept the default or given an invalid value.
    let admits_kubelets = authorizers.iter().any(|it| it == "Node" || it == "AlwaysAllow");
    if authorizers.is_empty() || admits_kubelets {
        return Ok(());
    }
    Err(RejectedChange {
        message: format!("--authorization-{flag} has no Node authorizer, which would lock all kubelets out"),
        remedy: format!("revert --authorization-{flag} in apiServer.extraArgs, or add the Node authorizer"),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    proptest! {
        #[test]
        fn flags_and_files_need_the_node_authorizer(
            modes in prop::sample::subsequence(vec!["Webhook", "Node", "RBAC"], 1..=3).prop_shuffle(),
        ) {
            let flag = |mode: &str| format!("--authorization-mode={mode}");
            let entries: Vec<_> = modes.iter().map(|it| json!({"type": it, "name": "node"})).collect();
            let file = format!("kind: AuthorizationConfiguration\nauthorizers: {}", json!(entries));

            for result in [
                check_authorizers(&[flag(&modes.join(","))], None),
                check_authorizers(&modes.iter().copied().map(flag).collect::<Vec<_>>(), None),
                check_authorizers(&[], Some(file.as_bytes())),
            ] {
                prop_assert_eq!(result.is_ok(), modes.contains(&"Node"));
            }
        }
    }
}
