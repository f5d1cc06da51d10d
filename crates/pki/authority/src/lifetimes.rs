//! Certificate lifetimes: the profile defaults and the overrides from `--lifetime`. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use humantime::format_duration;
use pki_certificates::{Profile, UnknownName};

/// The longest accepted duration, about 5,000 years. X.509 dates end with the year 9999.
const MAX_DURATION: Duration = Duration::from_secs(5000 * 365 * 24 * 3600);

/// The lifetimes that override the profile defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lifetimes {
    set: BTreeMap<Profile, Duration>,
}

/// A duration is invalid.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum DurationError {
    /// The text is not a duration.
    #[error(transparent)]
    Syntax(#[from] humantime::DurationError),
    /// The duration cannot be applied exactly as given.
    #[error(
        "expected a whole number of seconds with a unit, such as 90s, 1h30m or 7d, and at most 5000 years"
    )]
    Unsupported,
}

/// A `--lifetime` entry is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LifetimeError {
    /// The entry does not have the form `PROFILE=DURATION`.
    #[error(
        "{given:?} is not PROFILE=DURATION, such as etcd-server=72h; the duration needs a unit and must be whole seconds"
    )]
    Form {
        /// The entry.
        given: String,
    },
    /// The profile does not exist.
    #[error(transparent)]
    Profile(#[from] UnknownName),
    /// The lifetime is below the profile's minimum.
    #[error(
        "{profile}: {} is shorter than {}, the minimum that leaves time to load a renewed certificate",
        format_duration(*given), format_duration(*minimum)
    )]
    TooShort {
        /// The profile.
        profile: Profile,
        /// The requested lifetime.
        given: Duration,
        /// The minimum lifetime.
        minimum: Duration,
    },
}

impl Lifetimes {
    /// Parses `PROFILE=DURATION` entries. The last entry for a profile wins.
    pub fn parse<'a>(entries: impl IntoIterator<Item = &'a str>) -> Result<Self, LifetimeError> {
        let mut lifetimes = Self::default();
        for entry in entries {
            let form = || LifetimeError::Form { given: entry.to_owned() };
            let (profile, duration) = entry.split_once('=').ok_or_else(form)?;
            let profile: Profile = profile.parse()?;
            let given = whole_seconds(duration).map_err(|_| form())?;
            let minimum = profile.row().minimum_lifetime;
            if given < minimum {
                return Err(LifetimeError::TooShort { profile, given, minimum });
            }
            lifetimes.set.insert(profile, given);
        }
        Ok(lifetimes)
    }

    /// The lifetime of certificates of `profile`.
    #[must_use]
    pub fn of(&self, profile: Profile) -> Duration {
        self.set.get(&profile).copied().unwrap_or(profile.row().default_lifetime)
    }
}

/// Parses a duration with `humantime`, such as `25h`, `7d` or `1h30m`.
///
/// Rejects fractions of a second, because certificates and the stored rotation state cannot
/// represent them. Also rejects `0`, the only bare number that `humantime` accepts.
pub fn whole_seconds(text: &str) -> Result<Duration, DurationError> {
    let duration = humantime::parse_duration(text)?;
    if text == "0" || duration.subsec_nanos() != 0 || duration > MAX_DURATION {
        return Err(DurationError::Unsupported);
    }
    Ok(duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_a_unit_and_whole_seconds() {
        for (text, seconds) in [("0s", 0), ("25h", 90_000), ("7d", 604_800), ("1h30m", 5400)] {
            assert_eq!(whole_seconds(text), Ok(Duration::from_secs(seconds)));
        }
        for text in ["", "0", "20", "1500ms", "1.5s", "-1s", "9000y"] {
            assert!(whole_seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn overrides_replace_the_profile_defaults() {
        let lifetimes =
            Lifetimes::parse(["etcd-server=20s", "scheduler-client=12m", "administrator=30d"]).unwrap();
        assert_eq!(lifetimes.of(Profile::EtcdServer), Duration::from_secs(20));
        assert_eq!(lifetimes.of(Profile::SchedulerClient), Duration::from_secs(720));
        assert_eq!(lifetimes.of(Profile::Administrator), Duration::from_secs(30 * 24 * 3600));
        assert_eq!(lifetimes.of(Profile::EtcdPeer), Profile::EtcdPeer.row().default_lifetime);
    }

    #[test]
    fn invalid_entries_are_rejected_with_a_reason() {
        let error = |entry| Lifetimes::parse([entry]).unwrap_err();
        for entry in ["etcd-server", "etcd-server=", "etcd-server=20", "etcd-server=-1s", "etcd-server=1µ"] {
            assert!(matches!(error(entry), LifetimeError::Form { .. }), "{entry}");
        }
        assert!(matches!(error("etcd=20s"), LifetimeError::Profile(_)));
        let late = error("scheduler-client=20s");
        assert!(matches!(late, LifetimeError::TooShort { .. }) && late.to_string().contains("12m"), "{late}");
        assert!(matches!(error("etcd-peer=9s"), LifetimeError::TooShort { .. }));
    }
}
