//! The configuration file that an operator may give kube-scheduler, which ignores --kubeconfig beside it.
//! Refuses one that does not name our kubeconfig: in a Pod the scheduler would turn to the cluster that hosts it, and never be ready.

use std::path::Path;

use base_fs::read_limited;
use supervisor_lifecycle::PrepareError;

/// What scheduler profiles need is some KiB.
const LONGEST: u64 = 1024 * 1024;

/// Looks into the file that `argv` names, if it names one.
pub(crate) fn names_kubeconfig(argv: &[String], kubeconfig: &Path) -> Result<(), PrepareError> {
    let Some(file) = argv.iter().rev().find_map(|argument| argument.strip_prefix("--config=")) else {
        return Ok(());
    };
    // The scheduler itself says best why it cannot read it.
    let Ok(content) = read_limited(Path::new(file), LONGEST) else { return Ok(()) };
    judged(file, &String::from_utf8_lossy(&content), &kubeconfig.display().to_string())
}

fn judged(file: &str, content: &str, kubeconfig: &str) -> Result<(), PrepareError> {
    if content.contains(kubeconfig) {
        return Ok(());
    }
    Err(PrepareError {
        what: format!("{file} does not tell kube-scheduler how to reach its API servers"),
        remedy: format!("add to it `clientConnection: {{kubeconfig: {kubeconfig}}}`"),
        source: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_that_leads_the_scheduler_elsewhere_is_refused() {
        let with = |connection: &str| {
            let content = format!("kind: KubeSchedulerConfiguration\nclientConnection:\n  {connection}\n");
            judged("/profiles.yaml", &content, "/run/kubeconfig")
        };
        assert!(with("kubeconfig: /run/kubeconfig").is_ok());
        for elsewhere in ["qps: 50", "kubeconfig: \"\""] {
            assert_eq!(
                with(elsewhere).unwrap_err().to_string(),
                "/profiles.yaml does not tell kube-scheduler how to reach its API servers; \
                 add to it `clientConnection: {kubeconfig: /run/kubeconfig}`"
            );
        }
    }
}
