//! Extracts the relevant line from the stderr of a Go binary that rejected its flags. No I/O.

/// Phrases with which Go's and Kubernetes' flag packages report an error.
const ERROR_PHRASES: [&str; 8] = [
    "unknown flag",
    "unknown shorthand flag",
    "flag provided but not defined",
    "invalid argument",
    "invalid value",
    "flag needs an argument",
    "unrecognized feature gate",
    "does not take any arguments",
];

/// Returns the error message without log prefixes, truncated to 300 characters.
pub(crate) fn error_message(stderr: &str) -> String {
    // The first line with a known phrase is the error. Without one, the last line is taken.
    let marked = stderr.lines().find(|line| ERROR_PHRASES.iter().any(|mark| line.contains(mark)));
    let line =
        marked.or_else(|| stderr.lines().rfind(|line| !line.trim().is_empty())).unwrap_or("no message");

    // klog: E1122 19:30:11.101268   19717 run.go:72] "command failed" err="unrecognized feature gate: Bla"
    let text = match line.split_once("err=\"") {
        Some((_, quoted)) => quoted.trim_end().trim_end_matches('"'),
        None => line.trim().trim_start_matches("Error: "),
    };
    text.replace("\\\"", "\"").chars().take(300).collect()
}

/// Returns the Go runtime's message if it failed to start, for lack of threads or memory. Such a
/// failure says nothing about the flags.
pub(crate) fn runtime_failure(stderr: &str) -> Option<&str> {
    stderr.lines().find(|line| line.starts_with("runtime: ") || line.starts_with("fatal error: "))
}

/// Returns the flag in `argv` that the message names. The longest name wins.
pub(crate) fn rejected_flag<'a>(message: &str, argv: &'a [String]) -> Option<&'a str> {
    let words: Vec<&str> = message
        .split(|separator: char| !(separator.is_ascii_alphanumeric() || "-_".contains(separator)))
        .collect();

    let is_named =
        |flag: &&str| words.iter().any(|word| word.trim_start_matches('-') == flag.trim_start_matches('-'));
    let flags = argv.iter().filter_map(|argument| argument.split('=').next());
    if let Some(flag) = flags.filter(is_named).max_by_key(|flag| flag.len()) {
        return Some(flag);
    }

    // A message about gates names only the gates, which can be unknown, locked or too new.
    let entries = supervisor_flags::flag_entries(argv, "feature-gates").ok()?;
    let mut gates = entries.iter().filter_map(|it| it.trim_start_matches("kube:").split_once('='));
    gates.any(|(gate, _)| words.contains(&gate)).then_some("--feature-gates")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_line_is_extracted() {
        for (stderr, text) in [
            ("Error: unknown flag: --no-such\n", "unknown flag: --no-such"),
            (
                "E1122 19:30:11.101268   19717 run.go:72] \"command failed\" err=\"unrecognized feature gate: Bla\"\n",
                "unrecognized feature gate: Bla",
            ),
            ("Usage:\n  kube-scheduler [flags]\n\nunknown flag: --no-such\n", "unknown flag: --no-such"),
            (
                "flag provided but not defined: -no-such\nUsage:\n  etcd [flags]\n",
                "flag provided but not defined: -no-such",
            ),
            ("", "no message"),
            ("exec format error", "exec format error"),
        ] {
            assert_eq!(error_message(stderr), text);
        }
    }

    #[test]
    fn a_runtime_failure_is_not_a_flag_error() {
        let memory = "fatal error: runtime: cannot allocate memory";
        assert_eq!(runtime_failure(&format!("{memory}\n\nruntime stack:\n")), Some(memory));
        assert_eq!(runtime_failure("Error: unknown flag: --runtime\n"), None);
    }

    #[test]
    fn the_rejected_flag_is_identified() {
        let argv =
            ["--v=2".to_owned(), "--no-such=1".to_owned(), "--feature-gates=A=true,Bla=true".to_owned()];
        assert_eq!(rejected_flag("unknown flag: --no-such", &argv), Some("--no-such"));
        assert_eq!(rejected_flag("flag provided but not defined: -no-such", &argv), Some("--no-such"));
        for message in [
            "unrecognized feature gate: Bla",
            "cannot set feature gate Bla to true, feature is locked to false",
            "Bla is enabled, but depends on features that are disabled: [Other]",
        ] {
            assert_eq!(rejected_flag(message, &argv), Some("--feature-gates"), "{message}");
        }
        assert_eq!(rejected_flag("something else", &argv), None);
    }
}
