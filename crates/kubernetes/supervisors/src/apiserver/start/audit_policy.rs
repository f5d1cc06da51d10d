//! Checks the file in `--audit-policy-file` before kube-apiserver starts.
//!
//! kube-apiserver only logs a warning for an unknown field, and applies the rule without it. A rule of
//! level `None` can then match every request.

use std::path::Path;

use supervisor_flags::flag_value;
use supervisor_runtime::config::{ConfigError, Document};
use supervisor_runtime::lifecycle::PrepareError;

/// Largest policy that is checked, in bytes. A ConfigMap holds at most 1 MiB.
const MAX_FILE_SIZE: u64 = 4 * 1024 * 1024;

/// Checks the policy that the child's `arguments` name, if any.
pub(crate) fn check(arguments: &[String]) -> Result<(), PrepareError> {
    let Some(path) = flag_value(arguments, "audit-policy-file") else { return Ok(()) };
    // kube-apiserver itself exits if it cannot read the file.
    let Ok(bytes) = base_fs::read_limited(Path::new(&path), MAX_FILE_SIZE) else { return Ok(()) };

    let policy = Document::from_file(&bytes, "policy");
    policy.and_then(|it| it.check_audit_policy()).map_err(|ConfigError { key, problem }| PrepareError {
        what: format!("the audit policy {path} has a mistake in {key}"),
        remedy: problem,
        source: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(rule: &str) -> Result<(), PrepareError> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("policy.yaml");
        let policy = format!(
            "---\napiVersion: audit.k8s.io/v1\nkind: Policy\nmetadata: {{name: a}}\nrules:\n- {rule}\n- level: Metadata\n"
        );
        base_fs::write_public(&path, policy.as_bytes()).unwrap();
        check(&[format!("--audit-policy-file={}", path.display())])
    }

    #[test]
    fn a_rule_with_an_unknown_field_is_rejected() {
        checked("{level: None, users: [a], resources: [{group: '', resources: [pods]}]}").unwrap();
        let error = checked("{level: None, user: [a]}").unwrap_err().to_string();
        assert!(
            error.contains("policy.yaml has a mistake in policy.rules[0].user; unknown field"),
            "{error}"
        );
    }
}
