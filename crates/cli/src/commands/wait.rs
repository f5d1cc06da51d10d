//! `pilothouse wait`: polls a control plane until a change is complete.

use std::time::Duration;

use anyhow::Result;
use base_names::Component;
use base_telemetry::{error_chain, print_stderr};
use pki_certificates::kubeconfig::admin_number;
use time::OffsetDateTime;
use tokio::time::{Instant, sleep};
use verdict::{Blocked, ControlPlaneStatus, Finding, Verdict, problem_list, reaches_etcd};

use crate::access::is_forbidden;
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

/// What [`Target::wait`] waits for, and how long.
pub(crate) struct WaitOptions<'a> {
    pub(crate) timeout: Duration,
    /// Whether rotations of keys and CAs must complete too.
    pub(crate) with_rotations: bool,
    /// The components whose instances do not count.
    pub(crate) ignored: &'a [Component],
    /// The time until the progress is first reported on stderr.
    pub(crate) first_report: Duration,
}

impl Target {
    /// Returns the verdict once no change is outstanding. Returns [`WaitError::Incomplete`] after
    /// the timeout, or [`WaitError::Blocked`] earlier.
    pub(crate) async fn wait(&self, options: &WaitOptions<'_>) -> Result<Verdict> {
        let timeout = options.timeout;
        let mut outstanding = vec!["the first status".to_owned()];
        let polling = Box::pin(self.poll_until_complete(options, &mut outstanding));

        let result = tokio::time::timeout(timeout, polling).await;
        result.unwrap_or_else(|_elapsed| Err(WaitError::Incomplete { timeout, outstanding }.into()))
    }

    /// Polls without a timeout. Each round updates `outstanding`, so that the caller can report it
    /// after dropping this future.
    async fn poll_until_complete(
        &self,
        options: &WaitOptions<'_>,
        outstanding: &mut Vec<String>,
    ) -> Result<Verdict> {
        let mut observer = self.observer().await?;
        let mut next_report = Instant::now() + options.first_report;
        let mut has_read_status = false;
        let mut blocked = Blocked::default();

        loop {
            *outstanding = match observer.status().await {
                Ok(mut status) => {
                    status.instances.retain(|instance| !options.ignored.contains(&instance.component));
                    has_read_status = true;

                    let verdict = Verdict::of(&status, OffsetDateTime::now_utc());
                    if let Some(fatal) = blocked.observe(&verdict, Instant::now()) {
                        return Err(WaitError::Blocked(problem_list(fatal)).into());
                    }

                    let lines = self.outstanding(&status, &verdict, options.with_rotations).await;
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
        // may not read the kubeconfig has no need to wait for its replacement.
        let number = status.admin_number();
        if number <= 1 {
            return Vec::new();
        }
        match self.kubeconfig().await {
            Ok(stored) if is_outdated(&stored.text, number) => {
                vec![format!("the stored admin kubeconfig does not have number {number} yet")]
            }
            Err(error) if !is_forbidden(&error) => vec![format!("{error:#}")],
            _ => Vec::new(),
        }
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
