//! Checks that an operator's `--config` file names the supervisor's kubeconfig. With `--config`,
//! kube-scheduler ignores `--kubeconfig`. In a Pod it would then connect to the management cluster
//! and never become ready.

use std::path::Path;

use base_fs::read_limited;
use supervisor_runtime::lifecycle::PrepareError;

/// Largest file that is checked, in bytes. Typical profiles need a few KiB.
const MAX_FILE_SIZE: u64 = 1024 * 1024;

/// Checks the `--config` file in `argv`, if there is one.
pub(crate) fn names_kubeconfig(argv: &[String], kubeconfig: &Path) -> Result<(), PrepareError> {
    let Some(file) = argv.iter().rev().find_map(|argument| argument.strip_prefix("--config=")) else {
        return Ok(());
    };
    // The scheduler gives the best error for an unreadable file.
    let Ok(content) = read_limited(Path::new(file), MAX_FILE_SIZE) else { return Ok(()) };
    check_content(file, &String::from_utf8_lossy(&content), &kubeconfig.display().to_string())
}

fn check_content(file: &str, content: &str, kubeconfig: &str) -> Result<(), PrepareError> {
    if content.contains(kubeconfig) {
        return Ok(());
    }
    Err(PrepareError {
        what: format!("{file} does not set the kubeconfig that kube-scheduler needs"),
        remedy: format!("add `clientConnection: {{kubeconfig: {kubeconfig}}}` to it"),
        source: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_without_the_kubeconfig_is_rejected() {
        let with = |connection: &str| {
            let content = format!("kind: KubeSchedulerConfiguration\nclientConnection:\n  {connection}\n");
            check_content("/profiles.yaml", &content, "/run/kubeconfig")
        };
        assert!(with("kubeconfig: /run/kubeconfig").is_ok());
        for elsewhere in ["qps: 50", "kubeconfig: \"\""] {
            assert_eq!(
                with(elsewhere).unwrap_err().to_string(),
                "/profiles.yaml does not set the kubeconfig that kube-scheduler needs; \
                 add `clientConnection: {kubeconfig: /run/kubeconfig}` to it"
            );
        }
    }
}
