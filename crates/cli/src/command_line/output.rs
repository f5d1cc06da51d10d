//! Prints results to stdout and errors to stderr.

use std::io::{ErrorKind, IsTerminal as _, Write as _};

use anyhow::{Context as _, Result};

use super::exit_code::{FAILURE, SUCCESS};

/// Writes to stdout. Returns false if the reader has closed the pipe, as `| head` does.
pub(super) fn print(text: &[u8]) -> Result<bool> {
    let mut stdout = crate::terminal::stdout();
    match stdout.write_all(text).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error).context("cannot write to stdout"),
    }
}

/// Moves the cursor to the top left and clears the screen, if stdout is a terminal.
pub(super) fn clear_screen() {
    let mut stdout = std::io::stdout();
    if stdout.is_terminal() {
        // The next `print` flushes this, and reports an error.
        let _ = stdout.write_all(b"\x1b[H\x1b[J");
    }
}

/// Prints `line` and a newline, and returns the exit code for success. A closed pipe is no error.
pub(super) fn print_line(line: &str) -> Result<u8> {
    print(format!("{line}\n").as_bytes()).map(|_| SUCCESS)
}

/// Prints the output of a command, and returns the exit code for `success`.
pub(super) fn print_result(text: &str, success: bool) -> Result<u8> {
    print(text.as_bytes()).map(|_| if success { SUCCESS } else { FAILURE })
}

/// Prints an error, a warning or a notice on stderr, after the name of the program.
pub(super) fn print_error(message: std::fmt::Arguments<'_>) {
    base_telemetry::print_stderr(&format!("pilothouse: {message}"));
}
