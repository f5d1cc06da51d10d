//! The errors of key generation.

use time::OffsetDateTime;

/// A key or certificate cannot be generated.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum GenerateError {
    /// Generating a key pair or signing failed.
    #[error("cannot generate {target}")]
    Key {
        /// The key or CA.
        target: String,
        #[source]
        source: rcgen::Error,
    },
    /// The clock is certainly wrong. The message has only dates, so that it stays the same across
    /// retries and is logged once.
    #[error(
        "cannot create a CA: this machine's clock says {}, but this release was built after {}; correct \
         the clock",
        now.date(), at_least.date()
    )]
    Clock {
        now: OffsetDateTime,
        /// The earliest plausible time.
        at_least: OffsetDateTime,
    },
    /// The system's random number generator failed.
    #[error("cannot generate an encryption key: the random number generator failed")]
    Randomness,
}
