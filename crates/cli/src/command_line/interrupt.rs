//! Stops a command when a signal arrives.

use anyhow::Result;
use base_process::Signals;

use super::exit_code::interrupted;
use super::output::print_error;

/// Runs `work` until it finishes or a signal arrives. After a signal, prints `hint` and returns the
/// exit code that a shell reports for that signal.
pub(super) fn interruptible(
    signals: &Signals,
    work: impl Future<Output = Result<u8>>,
    hint: Option<String>,
) -> impl Future<Output = Result<u8>> {
    let work = Box::pin(work);
    async move {
        let signal = tokio::select! {
            // The work is polled first, so it has started by the time the hint says that it continues.
            biased;
            outcome = work => return outcome,
            signal = signals.stop_requested() => signal,
        };
        if let Some(hint) = hint {
            print_error(format_args!("received {signal}: {hint}"));
        }
        Ok(interrupted(signal))
    }
}
