//! The name of a kind of Kubernetes objects, as an `EncryptionConfiguration` writes it.

use std::fmt;
use std::str::FromStr;

use crate::is_dns_label;

/// A resource with its API group: `configmaps` or `widgets.example.com`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourceName(String);

impl ResourceName {
    /// Returns the plural name and the API group, which is empty for the core group.
    pub fn parts(&self) -> (&str, &str) {
        self.0.split_once('.').unwrap_or((&self.0, ""))
    }
}

/// A text is not the name of a resource.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("use a lowercase plural name without wildcards, such as configmaps or widgets.example.com")]
pub struct InvalidResourceName;

impl FromStr for ResourceName {
    type Err = InvalidResourceName;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.split('.').all(is_dns_label) { Ok(Self(text.to_owned())) } else { Err(InvalidResourceName) }
    }
}

impl fmt::Display for ResourceName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}
