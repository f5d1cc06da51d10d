//! The validated name of a control plane. No I/O.

use std::fmt;
use std::str::FromStr;

use base_names::is_dns_label;
use serde::{Deserialize, Serialize};

/// The name of a control plane: a DNS label of at most 40 characters.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterName(String);

/// The text is not a valid [`ClusterName`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid name {0:?}: use at most {MAX_LENGTH} lowercase letters, digits and inner hyphens")]
pub struct NameError(String);

/// The name that is used when `--name` is not given.
pub(crate) const DEFAULT_NAME: &str = "local";
/// The maximum length of a name. Object names and hostnames append a suffix to the name and must
/// fit into 63 characters.
const MAX_LENGTH: usize = 40;

impl ClusterName {
    /// Returns the name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for ClusterName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if text.len() <= MAX_LENGTH && is_dns_label(text) {
            Ok(Self(text.to_owned()))
        } else {
            Err(NameError(text.to_owned()))
        }
    }
}

impl TryFrom<String> for ClusterName {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        text.parse()
    }
}

impl From<ClusterName> for String {
    fn from(name: ClusterName) -> Self {
        name.0
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_dns_labels() {
        for name in ["local", "a", "team-1", &"a".repeat(40)] {
            assert!(name.parse::<ClusterName>().is_ok(), "{name}");
        }
        for name in ["", "-a", "a-", "A", "a.b", "a/b", "..", &"a".repeat(41)] {
            assert!(name.parse::<ClusterName>().is_err(), "{name}");
        }
    }
}
