//! Finds the reason for a child's exit in its standard error. No I/O.
//!
//! The formats are those of the Go runtime, cobra, klog (text and JSON) and etcd's zap logger.

use serde_json::Value;

/// An error that is not marked as fatal explains an exit only if it is among the last lines.
const MAX_LINES_AFTER_ERROR: usize = 10;
/// The longest message, in characters. It has to fit into a table row.
const MAX_LENGTH: usize = 300;
/// An error of several lines takes no more of them once it has this many bytes.
const MAX_CONTINUED_BYTES: usize = 4096;
/// How the Go runtime reports an invalid memory access.
const FAULTS: [&str; 2] = ["fatal error: fault", "panic: runtime error: "];

/// How certain it is that a line explains the exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// Text in no known log format.
    Unknown,
    Error,
    Fatal,
}

/// The line that best explains an exit, among the lines so far.
#[derive(Debug, Default)]
pub struct LastError {
    best: Option<(Severity, String)>,
    /// The number of lines that have followed `best`.
    lines_since: usize,
    /// The function in which a fault occurred. The message of a fault says nothing about its cause.
    faulting_function: Option<String>,
}

impl LastError {
    /// Adds the next line of the child's standard error.
    pub fn observe(&mut self, line: &[u8]) {
        let line = String::from_utf8_lossy(line);
        let line = line.trim_end();
        if self.continue_error(line) {
            return;
        }
        self.lines_since = self.lines_since.saturating_add(1);

        // The first fatal line is the cause. Stack traces and further panics follow it.
        if let Some((Severity::Fatal, fatal)) = &self.best {
            if self.faulting_function.is_none() && FAULTS.iter().any(|fault| fatal.starts_with(fault)) {
                self.faulting_function = stack_frame(line).map(str::to_owned);
            }
            return;
        }

        if self.lines_since > MAX_LINES_AFTER_ERROR {
            self.best = None;
        }

        let Some(severity) = severity(line) else { return };
        if self.best.as_ref().is_none_or(|(best, _)| severity >= *best) {
            self.best = Some((severity, line.to_owned()));
            self.lines_since = 0;
        }
    }

    /// Appends `line` to the error if it is indented and follows it directly. klog writes an error of
    /// several lines like that, between `err=<` and `>`.
    fn continue_error(&mut self, line: &str) -> bool {
        let Some((severity, error)) = &mut self.best else { return false };
        let is_blank_in_value = line.is_empty() && error.contains("=< ") && !error.ends_with(" >");
        let continues = line.starts_with(char::is_whitespace) || is_blank_in_value;
        if *severity == Severity::Unknown || self.lines_since > 0 || !continues {
            return false;
        }

        // CEL repeats the expression after a bar, which would displace the cause.
        let text = line.trim_start();
        if !text.is_empty() && !text.starts_with("| ") && error.len() < MAX_CONTINUED_BYTES {
            error.extend([" ", text]);
        }
        true
    }

    /// Returns the error without log prefixes, on one line.
    pub fn message(&self) -> Option<String> {
        let (_, line) = self.best.as_ref()?;
        let mut text = from_json(line).unwrap_or_else(|| from_text(line));
        if let Some(function) = &self.faulting_function {
            text = format!("{text} in {function}");
        }
        Some(base_telemetry::one_line(&text, MAX_LENGTH))
    }
}

/// Returns whether a child's `error` says that it has lost its leader Lease. Only upstream's last line tells
/// that from another exit with code 1.
pub(crate) fn is_lost_lease(error: &str) -> bool {
    error.to_lowercase().contains("leaderelection lost")
}

/// Classifies a line by its log format. Returns `None` for a line that is not an error.
fn severity(line: &str) -> Option<Severity> {
    const FATAL: [&str; 8] = [
        "panic: ",
        "fatal error: ",
        "SIGSEGV: ",
        "SIGABRT: ",
        "SIGQUIT: ",
        "Error: ",
        r#"{"level":"fatal""#,
        r#"{"level":"panic""#,
    ];
    if FATAL.iter().any(|prefix| line.starts_with(prefix)) {
        return Some(Severity::Fatal);
    }

    let is_error = match klog_level(line) {
        Some(b'F') => return Some(Severity::Fatal),
        Some(level) => level == b'E',
        // etcd logs an invalid configuration as a warning before it exits. With
        // --log-level=error, it exits without any output.
        None if line.contains(r#""msg":"failed to verify flags""#) => true,
        None if line.starts_with(r#"{"level":"#) => line.starts_with(r#"{"level":"error""#),
        // In Kubernetes' JSON format, only errors have no verbosity.
        None if line.starts_with(r#"{"ts":"#) => !line.contains(r#","v":"#),
        // An indented line continues the previous one.
        None if line.is_empty() || line.starts_with(char::is_whitespace) => false,
        None => return Some(Severity::Unknown),
    };
    if !is_error {
        return None;
    }

    // Kubernetes components log their last error with this message before they exit.
    Some(if line.contains(r#""command failed""#) { Severity::Fatal } else { Severity::Error })
}

/// Returns the function in a line of a Go stack trace, unless it is in the standard library.
fn stack_frame(line: &str) -> Option<&str> {
    let (function, _arguments) = line.rsplit_once('(')?;
    let (host, _path) = function.split_once('/')?;
    // Only the import paths outside the standard library start with a domain.
    (host.contains('.') && !function.contains(char::is_whitespace)).then_some(function)
}

/// Returns the first letter of a line like `E1122 19:30:11.101268 19717 run.go:72] text`.
fn klog_level(line: &str) -> Option<u8> {
    let [level @ (b'I' | b'W' | b'E' | b'F'), date @ .., b' '] = line.as_bytes().get(..6)? else {
        return None;
    };
    date.iter().all(u8::is_ascii_digit).then_some(*level)
}

/// Returns the message and error of a JSON log line, or `None` if the line has neither.
fn from_json(line: &str) -> Option<String> {
    let entry: Value = serde_json::from_str(line).ok()?;
    let parts: Vec<&str> = ["msg", "error", "err"].iter().filter_map(|key| entry[*key].as_str()).collect();
    (!parts.is_empty()).then(|| parts.join(": "))
}

/// Returns a text line without the prefixes of klog and cobra.
fn from_text(line: &str) -> String {
    let text = match line.split_once("] ") {
        Some((_header, text)) if klog_level(line).is_some() => text,
        _ => line,
    };
    if let Some(lines) = text.strip_prefix(r#""command failed" err=< "#) {
        return lines.trim_end_matches(" >").to_owned();
    }
    match text.strip_prefix(r#""command failed" err=""#) {
        Some(quoted) => quoted.trim_suffix('"').replace("\\\"", "\""),
        None => text.trim_start_matches("Error: ").to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const INFO: &str = "I1122 19:30:11.101268   19717 server.go:1] \"Starting\"\n";

    fn message(output: &str) -> Option<String> {
        let mut last = LastError::default();
        output.split_inclusive('\n').for_each(|line| last.observe(line.as_bytes()));
        last.message()
    }

    #[test]
    fn the_error_is_found_in_each_log_format() {
        let stack = "main.main()\n\t/src/main.go:3\n".repeat(100);
        for (output, expected) in [
            (
                format!("SIGSEGV: segmentation violation\n{stack}gs     0x0\n"),
                "SIGSEGV: segmentation violation",
            ),
            (
                format!(
                    "{INFO}E1122 19:30:11.1   19 run.go:72] \"command failed\" err=\"no file \\\"a\\\"\"\n{stack}"
                ),
                "no file \"a\"",
            ),
            (
                format!("E1122 19:30:11.1   19 server.go:3] \"leaderelection lost\"\n{INFO}"),
                "\"leaderelection lost\"",
            ),
            (format!("F1122 19:30:11.1   19 hooks.go:2] hook failed\n{stack}"), "hook failed"),
            (format!("{INFO}panic: nil map\n\n{stack}panic: again\n"), "panic: nil map"),
            (
                "fatal error: fault\nruntime.throw({0x1})\n\t/go/panic.go:1\nexample.com/a.(*B).c(0x1)\n\
                 example.com/d.e()\n"
                    .to_owned(),
                "fatal error: fault in example.com/a.(*B).c",
            ),
            ("Error: invalid port\n".to_owned(), "invalid port"),
            (
                format!(
                    "E1122 19:30:11.1   19 run.go:72] \"command failed\" err=<\n\tjwt[0]: no list\n\t | a.b\n\t | .^\n\
                     \t\n\tjwt[1]: empty\n >\n{INFO} indented\n"
                ),
                "jwt[0]: no list jwt[1]: empty",
            ),
            (format!("{INFO}cannot open a file\n"), "cannot open a file"),
            (
                r#"{"level":"fatal","msg":"discovery failed","error":"bad URL"}"#.to_owned(),
                "discovery failed: bad URL",
            ),
            (
                r#"{"level":"warn","msg":"failed to verify flags","error":"too short"}"#.to_owned(),
                "failed to verify flags: too short",
            ),
            (
                r#"{"ts":1.5,"msg":"command failed","err":"two\nlines"}"#.to_owned(),
                "command failed: two lines",
            ),
        ] {
            assert_eq!(message(&output).as_deref(), Some(expected), "{output}");
        }
    }

    #[test]
    fn a_long_error_keeps_its_start_and_its_cause() {
        let shown = message(&format!("Error: jwt[0]: {}: no such field", "x".repeat(999))).unwrap();
        assert!(shown.starts_with("jwt[0]") && shown.ends_with("no such field"), "{shown}");
    }

    #[test]
    fn an_old_error_and_other_levels_explain_nothing() {
        let old = format!("E1122 19:30:11.1   19 watch.go:3] watch failed\n{}", INFO.repeat(11));
        for output in [&old, "", r#"{"level":"warn","msg":"slow"}"#, r#"{"ts":1.5,"msg":"started","v":0}"#] {
            assert_eq!(message(output), None, "{output}");
        }
    }

    proptest! {
        #[test]
        fn any_output_gives_at_most_one_short_line(lines in prop::collection::vec(any::<Vec<u8>>(), 0..20)) {
            let mut last = LastError::default();
            for line in &lines {
                last.observe(&line.repeat(10));
            }
            let message = last.message().unwrap_or_default();
            prop_assert!(message.chars().count() <= MAX_LENGTH && !message.contains(char::is_control));
        }
    }
}
