//! Runs the subcommands of `pilothouse backup`, and `pilothouse restore`.

use anyhow::Result;
use base_process::Signals;
use tokio::sync::Mutex;

use super::args::{BackupCommand, Output, RestoreArguments};
use super::exit_code::{SUCCESS, interrupted};
use super::interrupt::interruptible;
use super::output::{print_error, print_line, print_result};
use crate::backup::{self, Request, Response};
use crate::local::DrillOutcome;

/// Runs a subcommand of `backup`. `list` and `verify` read the store directly with `--store-url`,
/// for which clap requires `--identity`. Otherwise they send a request to the running etcd-backup.
pub(super) async fn backup(command: BackupCommand, signals: &Signals) -> Result<u8> {
    match command {
        BackupCommand::List { output, identity, store, plane } => {
            let json = output == Output::Json;
            match store.config().zip(identity) {
                Some((store, identity)) => respond(signals, backup::list(&store, &identity, json)).await,
                None => respond(signals, plane.target().await?.ask_backup(Request::List { json })).await,
            }
        }
        BackupCommand::Verify { identity, cluster, store, plane } => match store.config().zip(identity) {
            Some((store, identity)) => {
                respond(signals, backup::verify(&store, &identity, cluster.as_deref())).await
            }
            None => respond(signals, plane.target().await?.ask_backup(Request::Verify)).await,
        },
        BackupCommand::Create(plane) => {
            let target = plane.target().await?;
            base_telemetry::print_stderr("Asking etcd-backup to store a base, and to read it back.");
            respond(signals, target.ask_backup(Request::Create)).await
        }
        // `interruptible` would drop the drill, which has to stop its processes and remove its
        // files.
        BackupCommand::Drill(arguments) => match arguments.drill()?.run(signals.stop_requested()).await? {
            DrillOutcome::Finished(report) => print_result(&report.text, report.passed),
            DrillOutcome::Interrupted(signal) => Ok(interrupted(signal)),
        },
    }
}

pub(super) async fn restore(arguments: RestoreArguments, signals: &Signals) -> Result<u8> {
    let request = arguments.request();
    let target = arguments.plane.target().await?.pinned().await?;
    // A closed stdout must not abort the restore, so write errors are ignored.
    let print = |text: &str| drop(print_line(text));

    if let Some(namespace) = &arguments.only_namespace {
        let work = Box::pin(crate::restore::restore_namespace(&target, &request, namespace, print));
        return interruptible(signals, async { work.await.map(|()| SUCCESS) }, None).await;
    }

    // Neither Ctrl-C nor a closed terminal may leave the API stopped. The restore holds this lock
    // during the switch, and a signal takes effect only when the lock is free.
    let outage = Mutex::new(());
    let stop = async {
        let signal = signals.stop_requested().await;
        if outage.try_lock().is_err() {
            print_error(format_args!("received {signal}: it is too late to cancel, so the switch continues"));
        }
        drop(outage.lock().await);
        signal
    };

    tokio::select! {
        result = Box::pin(crate::restore::restore(&target, &request, &outage, print)) => {
            result.map(|()| SUCCESS)
        }
        signal = stop => Ok(interrupted(signal)),
    }
}

/// Awaits `response` unless a signal arrives, prints it, and returns the exit code.
fn respond(
    signals: &Signals,
    response: impl Future<Output = Result<Response>>,
) -> impl Future<Output = Result<u8>> {
    let work = async {
        let response = response.await?;
        print_result(&response.text, response.success)
    };
    interruptible(signals, work, None)
}
