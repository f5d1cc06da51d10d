//! Reads a time that a user has written, in a flag or in a value. No I/O.

use k8s_openapi::jiff::fmt::rfc2822;
use k8s_openapi::jiff::{Timestamp, civil};
use time::OffsetDateTime;

/// A text does not name one point in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTime {
    /// The machine that reads the time may be in another zone than its author.
    #[error("the time has no zone; add Z or an offset, as in 2026-12-24T18:30Z or 2026-12-24T18:30+01:00")]
    NoZone,
    /// The text has another format, or names a day that does not exist.
    #[error(
        "expected an existing date in a form such as 2026-12-24T18:30:00Z; GNU \
         `date -Iseconds -d TEXT` converts other forms"
    )]
    Format,
}

/// Parses RFC 3339, ISO 8601 with a zone, and the format of `date -R` and `kubectl describe`.
pub fn parse_time(text: &str) -> Result<OffsetDateTime, InvalidTime> {
    let text = &text.trim().replace(" UTC", "Z");
    let parsed = text.parse::<Timestamp>().or_else(|_| rfc2822::parse(text).map(|it| it.timestamp()));
    match parsed {
        Ok(time) => {
            OffsetDateTime::from_unix_timestamp_nanos(time.as_nanosecond()).map_err(|_| InvalidTime::Format)
        }
        Err(_) if text.parse::<civil::DateTime>().is_ok() => Err(InvalidTime::NoZone),
        Err(_) => Err(InvalidTime::Format),
    }
}
