//! The exit codes of `pilothouse`. Its `--help` lists them.

use std::error::Error;

use base_process::Signal;
use supervisor_runtime::config::ConfigError;
use supervisor_runtime::records::RejectedChange;

use super::args::Action;
use crate::commands::WaitError;
use crate::download::Unreachable;

pub(super) const SUCCESS: u8 = 0;
pub(super) const FAILURE: u8 = 1;
const USAGE: u8 = 2;
pub(super) const NOT_READY: u8 = 3;
const BLOCKED: u8 = 4;
/// `EX_UNAVAILABLE`. On this code, `cargo xtask up` builds the binaries from source instead.
const UNREACHABLE: u8 = 69;

/// Returns the function that picks the code if `action` fails. Only the outermost error counts, so an
/// error with added context is a plain failure.
pub(super) fn for_errors_of(action: &Action) -> fn(&(dyn Error + 'static)) -> u8 {
    match action {
        Action::Up(_) => of_up_error,
        Action::Download(_) => of_download_error,
        Action::Wait { .. } => of_wait_error,
        _ => |_| FAILURE,
    }
}

fn of_up_error(error: &(dyn Error + 'static)) -> u8 {
    if error.is::<ConfigError>() || error.is::<RejectedChange>() { USAGE } else { FAILURE }
}

fn of_download_error(error: &(dyn Error + 'static)) -> u8 {
    if error.is::<Unreachable>() { UNREACHABLE } else { FAILURE }
}

fn of_wait_error(error: &(dyn Error + 'static)) -> u8 {
    match error.downcast_ref() {
        Some(WaitError::Incomplete { .. }) => NOT_READY,
        Some(WaitError::Blocked(_)) => BLOCKED,
        None => FAILURE,
    }
}

/// Returns the code that a shell reports for a signal: 128 plus its number.
pub(super) fn interrupted(signal: Signal) -> u8 {
    u8::try_from(128 + signal as i32).unwrap_or(FAILURE)
}
