//! The exit codes of `pilothouse`. Its `--help` lists them.

use base_process::Signal;

use crate::commands::CommandError;
use crate::download::DownloadError;
use crate::local::PrepareError;

pub(super) const SUCCESS: u8 = 0;
pub(super) const FAILURE: u8 = 1;
const USAGE: u8 = 2;
pub(super) const NOT_READY: u8 = 3;
const BLOCKED: u8 = 4;
/// `EX_UNAVAILABLE`. On this code, `cargo xtask up` builds the binaries from source instead.
const UNREACHABLE: u8 = 69;

/// Returns the code of a command that has failed.
pub(super) fn of_error(error: &anyhow::Error) -> u8 {
    if let Some(PrepareError::Settings(_) | PrepareError::Change(_)) = error.downcast_ref() {
        return USAGE;
    }
    if let Some(DownloadError::Unreachable { .. }) = error.downcast_ref() {
        return UNREACHABLE;
    }
    match error.downcast_ref() {
        Some(CommandError::Incomplete { .. }) => NOT_READY,
        Some(CommandError::Blocked(_)) => BLOCKED,
        _ => FAILURE,
    }
}

/// Returns the code that a shell reports for a signal.
pub(super) fn interrupted(signal: Signal) -> u8 {
    u8::try_from(128 + signal as i32).unwrap_or(FAILURE)
}
