//! The `status` subcommand, for a local control plane or one in a management cluster.

use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::Result;
use base_process::Signals;
use cli_local::{Plan, collect_status};
use cli_status::{HostedControlPlane, InstanceStatus, table};
use time::OffsetDateTime;

use crate::args::{Output, Selection, StatusArguments};
use crate::{FAILURE, NOT_READY, SUCCESS, print, print_error};

/// Prints the status once, or repeatedly with `--watch`. Returns the exit code of the last round.
pub(crate) async fn run(arguments: &StatusArguments, signals: &Signals) -> Result<u8> {
    let mut hosted = match arguments.access() {
        Some(access) => Some(HostedControlPlane::open(&access).await?),
        None => None,
    };
    // Each round costs a management cluster one connection per Pod.
    let interval = Duration::from_secs(if hosted.is_some() { 2 } else { 1 });
    let mut last_code = None;
    loop {
        let statuses = tokio::select! {
            statuses = collect(hosted.as_mut(), &arguments.selection) => statuses,
            _ = signals.stop_requested() => return Ok(last_code.unwrap_or(FAILURE)),
        };
        let code = match statuses {
            Ok(statuses) => {
                let code = if statuses.iter().all(|status| status.ready) { SUCCESS } else { NOT_READY };
                if !print(render(arguments, &statuses)?.as_bytes())? || !arguments.watch {
                    return Ok(code);
                }
                code
            }
            // A watch that has worked once continues through errors, which are common during a
            // rollout.
            Err(error) if last_code.is_some() => {
                print_error(format_args!("{error:#}"));
                NOT_READY
            }
            Err(error) => return Err(error),
        };
        last_code = Some(code);
        if tokio::time::timeout(interval, signals.stop_requested()).await.is_ok() {
            return Ok(code);
        }
    }
}

async fn collect(hosted: Option<&mut HostedControlPlane>, local: &Selection) -> Result<Vec<InstanceStatus>> {
    if let Some(hosted) = hosted {
        return Ok(hosted.status().await?);
    }
    let paths = local.paths()?;
    Ok(collect_status(&Plan::load(&paths, &local.name)?, &paths).await?)
}

fn render(arguments: &StatusArguments, statuses: &[InstanceStatus]) -> Result<String> {
    let mut text = match arguments.output {
        Output::Table => table(statuses, OffsetDateTime::now_utc()),
        Output::Json => serde_json::to_string_pretty(statuses)? + "\n",
    };
    if arguments.watch && std::io::stdout().is_terminal() {
        // Move the cursor to the top left and clear the screen.
        text.insert_str(0, "\x1b[H\x1b[J");
    }
    Ok(text)
}
