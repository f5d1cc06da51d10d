//! The error for a rejected setting. No I/O.

use std::fmt::Display;
use std::str::FromStr;

/// A setting cannot be applied as given.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {problem}")]
pub struct ConfigError {
    /// The key, such as `etcd.replicas`. If no key could be read, the file or flag.
    pub key: String,
    /// The problem and its remedy.
    pub problem: String,
}

impl ConfigError {
    /// Returns an error for `key`.
    pub fn new(key: impl Display, problem: impl Display) -> Self {
        Self { key: key.to_string(), problem: problem.to_string() }
    }
}

/// Fails with `problem` unless `valid` is true.
pub fn ensure(valid: bool, key: impl Display, problem: impl Display) -> Result<(), ConfigError> {
    if valid { Ok(()) } else { Err(ConfigError::new(key, problem)) }
}

/// Returns a value that this process needs. `meaning` completes the remedy "set it to".
pub fn required<T>(value: Option<T>, key: impl Display, meaning: &str) -> Result<T, ConfigError> {
    value.ok_or_else(|| ConfigError::new(key, format!("missing; set it to {meaning}")))
}

/// Parses a value into a type from a higher crate. The error does not repeat the value.
pub fn parse<T: FromStr<Err: Display>>(key: &str, text: &str) -> Result<T, ConfigError> {
    text.parse().map_err(|error| ConfigError::new(key, error))
}
