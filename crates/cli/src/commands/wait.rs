//! `pilothouse wait`: polls a control plane until a change is complete.

use std::time::Duration;

use anyhow::Result;
use base_names::Component;
use base_telemetry::{error_chain, print_stderr};
use pki_certificates::kubeconfig::admin_number;
use time::OffsetDateTime;
use tokio::time::{Instant, sleep};
use verdict::{Blocked, ControlPlaneStatus, Finding, Verdict, problem_list, reaches_etcd};

use crate::commands::target::Target;
use crate::status::HostedError;

const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The change is not complete. Each variant has its own exit code.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WaitError {
    #[error("timed out after {timeout:?}, waiting for:\n  {}", outstanding.join("\n  "))]
    Incomplete { timeout: Duration, outstanding: Vec<String> },
    #[error("the change cannot complete:\n\n{}", .0.trim_end())]
    Blocked(String),
}

impl Target {
    /// Returns the verdict once no change is outstanding, and reports the progress on stderr after
    /// `first_report`. Returns [`WaitError::Incomplete`] after `timeout`, or
    /// [`WaitError::Blocked`] earlier. The instances of the `ignored` components do not count.
    pub(crate) async fn wait(
        &self,
        timeout: Duration,
        with_rotations: bool,
        ignored: &[Component],
        first_report: Duration,
    ) -> Result<Verdict> {
        // The list is declared outside `polling`, so that the error of a timeout can include it.
        let mut outstanding = vec!["the first status".to_owned()];
        let polling = async {
            let mut observer = self.observer().await?;
            let mut next_report = Instant::now() + first_report;
            let mut has_read_status = false;
            let mut blocked = Blocked::default();

            loop {
                outstanding = match observer.status().await {
                    Ok(mut status) => {
                        status.instances.retain(|instance| !ignored.contains(&instance.component));
                        has_read_status = true;

                        let verdict = Verdict::of(&status, OffsetDateTime::now_utc());
                        if let Some(fatal) = blocked.check(&verdict, Instant::now()) {
                            return Err(WaitError::Blocked(problem_list(fatal)).into());
                        }

                        let lines = self.outstanding(&status, &verdict, with_rotations).await;
                        if lines.is_empty() {
                            return Ok(verdict);
                        }
                        lines
                    }
                    Err(error) if is_temporary(&error, has_read_status) => vec![error_chain(&*error)],
                    Err(error) => return Err(error),
                };

                if Instant::now() >= next_report
                    && let Some(first) = outstanding.first()
                {
                    next_report = Instant::now() + REPORT_INTERVAL;
                    print_stderr(&format!("Waiting ({} outstanding): {first}", outstanding.len()));
                }
                sleep(observer.interval()).await;
            }
        };

        let result = tokio::time::timeout(timeout, Box::pin(polling)).await;
        result.unwrap_or_else(|_elapsed| Err(WaitError::Incomplete { timeout, outstanding }.into()))
    }

    /// Returns one line for each thing that the change still waits for.
    async fn outstanding(
        &self,
        status: &ControlPlaneStatus,
        verdict: &Verdict,
        with_rotations: bool,
    ) -> Vec<String> {
        let findings = verdict.outstanding(with_rotations).filter(|it| !verdict.is_quoted_by_outage(it));
        let lines: Vec<String> = findings.map(with_remedy).collect();
        if !lines.is_empty() {
            return lines;
        }

        if !reaches_etcd(status) {
            return vec!["no API server reaches etcd".to_owned()];
        }

        // Number 1 is the first kubeconfig, so only a higher number means a revocation. A user who
        // cannot read the kubeconfig has no need to wait for its replacement.
        let number = status.admin_number();
        if number > 1 && self.kubeconfig().await.is_ok_and(|it| is_outdated(&it.text, number)) {
            return vec![format!("the stored admin kubeconfig does not have number {number} yet")];
        }
        Vec::new()
    }
}

/// Returns whether an admin kubeconfig has a lower sequence number than `wanted`, or none at all.
fn is_outdated(kubeconfig: &str, wanted: u64) -> bool {
    admin_number(kubeconfig).is_none_or(|number| number < wanted)
}

fn with_remedy(finding: &Finding) -> String {
    match finding.problem.remedy.as_str() {
        "" => finding.to_string(),
        remedy => format!("{finding} (remedy: {remedy})"),
    }
}

/// Returns whether polling continues after `error`. `has_read_status` is true if an earlier round
/// has succeeded.
fn is_temporary(error: &anyhow::Error, has_read_status: bool) -> bool {
    match error.downcast_ref() {
        Some(HostedError::Call { .. } | HostedError::Timeout { .. }) => true,
        // Credentials can expire during a long wait. The next round reads them again.
        Some(HostedError::Unauthorized { .. }) => has_read_status,
        _ => false,
    }
}
