//! The log line and the exit code of a process that exits without a stop request.

use std::error::Error;
use std::process::ExitCode;

use base_names::Component;
use base_telemetry::error_chain;

use crate::context::error::RuntimeError;
use crate::lifecycle::EXIT_CODE_CONFIG;

/// Reports a fatal error to the log, or to stderr if logging is not set up.
pub(super) fn report(component: Component, error: &(dyn Error + 'static)) -> ExitCode {
    if tracing::enabled!(tracing::Level::ERROR) {
        log(error);
    } else {
        // The status shows only the last line of a container's log.
        let cause = error_chain(error).replace('\n', " ");
        base_telemetry::print_stderr(&format!("{}: {cause}", component.supervisor()));
    }
    ExitCode::from(exit_code(error))
}

/// Logs a fatal error as ERROR.
pub(super) fn log(error: &dyn Error) {
    tracing::error!(error = error_chain(error), "fatal error");
}

/// Returns the exit code for a fatal error. A failed supervision has its own code, and every other
/// error counts as invalid settings.
pub(super) fn exit_code(error: &(dyn Error + 'static)) -> u8 {
    match error.downcast_ref() {
        Some(RuntimeError::Supervision { code, .. }) => *code,
        _ => EXIT_CODE_CONFIG,
    }
}
