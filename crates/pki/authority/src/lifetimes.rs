//! Certificate lifetimes: the profile defaults and the operator's overrides. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use pki_certificates::Profile;

/// The lifetimes that override the profile defaults, in whole seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lifetimes(pub BTreeMap<Profile, Duration>);

impl Lifetimes {
    /// The lifetime of certificates of `profile`.
    pub fn of(&self, profile: Profile) -> Duration {
        self.0.get(&profile).copied().unwrap_or(profile.row().default_lifetime)
    }
}
