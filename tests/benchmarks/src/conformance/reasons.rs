//! Why a conformance test cannot pass on the test workers. No I/O.

/// A part of a test's name, and the cause that was found in its output.
const KNOWN: [(&str, &str); 0] = [];

/// Returns the known cause of a test's failure.
pub(super) fn of(name: &str) -> Option<&'static str> {
    KNOWN.iter().find(|(part, _)| name.contains(part)).map(|(_, reason)| *reason)
}
