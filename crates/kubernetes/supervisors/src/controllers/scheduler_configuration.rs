//! Reads the parts of kube-scheduler's `--config` file that decide whether it can become ready.

use std::path::Path;

use base_fs::read_limited;
use supervisor_runtime::lifecycle::PrepareError;

/// Largest file that is checked, in bytes. Typical profiles need a few KiB.
const MAX_FILE_SIZE: u64 = 1024 * 1024;

/// The fields of a `KubeSchedulerConfiguration` that the supervisor needs.
#[derive(Debug, Clone, Copy, Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SchedulerConfiguration {
    /// Whether only the leader fills its caches. A standby then never passes /readyz.
    pub(crate) delay_cache_until_active: bool,
}

/// Reads the `--config` file in `argv`, if there is one.
///
/// Fails unless the file names `kubeconfig`. With `--config`, kube-scheduler ignores
/// `--kubeconfig`, and would connect to the management cluster.
pub(crate) fn read(argv: &[String], kubeconfig: &Path) -> Result<SchedulerConfiguration, PrepareError> {
    // The last occurrence of a flag wins.
    let Some(file) = argv.iter().rev().find_map(|argument| argument.strip_prefix("--config=")) else {
        return Ok(SchedulerConfiguration::default());
    };
    // The scheduler gives the best error for an unreadable or invalid file.
    let Ok(content) = read_limited(Path::new(file), MAX_FILE_SIZE) else {
        return Ok(SchedulerConfiguration::default());
    };

    parse(file, &String::from_utf8_lossy(&content), &kubeconfig.display().to_string())
}

/// Parses the `content` of `file`. Fails if the path `kubeconfig` appears nowhere in it.
fn parse(file: &str, content: &str, kubeconfig: &str) -> Result<SchedulerConfiguration, PrepareError> {
    if content.contains(kubeconfig) {
        // An invalid file gets the defaults here, and the scheduler rejects it with its own error.
        return Ok(serde_saphyr::from_str(content).unwrap_or_default());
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
            parse("/profiles.yaml", &content, "/run/kubeconfig")
        };

        assert!(!with("kubeconfig: /run/kubeconfig").unwrap().delay_cache_until_active);
        assert!(
            with("kubeconfig: /run/kubeconfig\ndelayCacheUntilActive: true")
                .unwrap()
                .delay_cache_until_active
        );

        for elsewhere in ["qps: 50", "kubeconfig: \"\""] {
            assert_eq!(
                with(elsewhere).unwrap_err().to_string(),
                "/profiles.yaml does not set the kubeconfig that kube-scheduler needs; \
                 add `clientConnection: {kubeconfig: /run/kubeconfig}` to it"
            );
        }
    }
}
