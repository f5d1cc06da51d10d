//! `pilothouse wait`: polls a control plane until a change is complete.

mod outstanding;

use std::time::Duration;

use base_telemetry::{error_chain, print_stderr};
use cli_local::{PidFile, SELF};
use cli_status::HostedError;
use pki_certificates::DesiredKeys;
use pki_certificates::kubeconfig::admin_number;
use tokio::time::{Instant, sleep};

use crate::error::CommandError;
use crate::target::{Observer, Target};

const REPORT_INTERVAL: Duration = Duration::from_secs(10);

impl Target {
    /// Returns once no change is outstanding, and reports the progress on stderr. After `timeout`,
    /// returns [`CommandError::Incomplete`].
    pub async fn wait(&self, timeout: Duration, with_rotations: bool) -> Result<(), CommandError> {
        let mut outstanding = vec!["the first status".to_owned()];
        let polling = async {
            let (mut observer, mut next_report, mut has_worked) =
                (self.observer().await?, Instant::now(), false);
            loop {
                let round = self.outstanding(&mut observer, with_rotations).await;
                has_worked |= round.is_ok();
                let lines = match round {
                    Ok(lines) => lines,
                    Err(CommandError::Hosted(
                        error @ (HostedError::Call { .. } | HostedError::Timeout { .. }),
                    )) => vec![error_chain(&error)],
                    // Credentials can expire during a long wait. The next round reads them again.
                    Err(CommandError::Hosted(error @ HostedError::Unauthorized { .. })) if has_worked => {
                        vec![error.to_string()]
                    }
                    Err(error) => return Err(error),
                };
                // The text comes from the network and could hold terminal escape sequences.
                outstanding = lines.iter().map(|line| line.replace(char::is_control, " ")).collect();
                let Some(first) = outstanding.first() else { return Ok(()) };
                if Instant::now() >= next_report {
                    next_report = Instant::now() + REPORT_INTERVAL;
                    print_stderr(&format!("Waiting ({} outstanding): {first}", outstanding.len()));
                }
                sleep(observer.interval()).await;
            }
        };
        let result = tokio::time::timeout(timeout, Box::pin(polling)).await;
        result.unwrap_or(Err(CommandError::Incomplete { timeout, outstanding }))
    }

    async fn outstanding(
        &self,
        observer: &mut Observer<'_>,
        with_rotations: bool,
    ) -> Result<Vec<String>, CommandError> {
        let status = observer.status().await?;
        let mut lines = outstanding::rollout(&status);
        // A release requests its numbers in the Pod template, which the rollout covers.
        let mut requested = DesiredKeys::default();
        if let Self::Local(paths, _) = self {
            requested = cli_local::desired_keys(&paths.desired_keys())?;
            if lines.is_empty() && !PidFile::read_running(paths, SELF).is_some_and(|it| it.ready) {
                lines.push(format!("`{}` does not serve the API", self.command("up")));
            }
        }
        if with_rotations {
            lines.extend(outstanding::rotations(&status, requested));
        }
        let number = outstanding::admin_number(&status, requested);
        lines.extend(outstanding::revocation(&status, number));
        // A user who cannot read the kubeconfig has no need to wait for its replacement.
        if lines.is_empty()
            && number > 1
            && self.kubeconfig().await.is_ok_and(|it| admin_number(&it.text) < Some(number))
        {
            lines.push(format!("the stored admin kubeconfig does not have number {number} yet"));
        }
        Ok(lines)
    }
}
