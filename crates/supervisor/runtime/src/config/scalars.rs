//! Values that are written as strings: durations, sizes and addresses. No I/O.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use pki_certificates::{InvalidName, SubjectAltName};
use serde::de::{Error as _, IntoDeserializer as _};
use serde::{Deserialize, Deserializer};

/// The longest duration, about 5,000 years. X.509 dates end with the year 9999.
const MAX_PERIOD: Duration = Duration::from_secs(5000 * 365 * 24 * 3600);

/// A string does not have the expected form.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected {0}")]
pub struct InvalidScalar(&'static str);

/// Any type that is parsed from a string.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Text<T>(pub T);

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for Text<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map(Self).map_err(D::Error::custom)
    }
}

/// Deserializes a map with enum keys. `serde_path_to_error` records only keys that are read as strings.
pub(crate) fn by_name<'de, D, K, V>(deserializer: D) -> Result<BTreeMap<K, V>, D::Error>
where
    D: Deserializer<'de>,
    K: Deserialize<'de> + Ord,
    V: Deserialize<'de>,
{
    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    struct Name<K>(K);
    impl<'de, K: Deserialize<'de>> Deserialize<'de> for Name<K> {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            K::deserialize(String::deserialize(deserializer)?.into_deserializer()).map(Self)
        }
    }
    Ok(BTreeMap::deserialize(deserializer)?.into_iter().map(|(Name(key), value)| (key, value)).collect())
}

/// A duration with a unit, such as `30s`, `1h30m` or `7d`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "serde_json::Value")]
pub struct Period(pub Duration);

impl TryFrom<serde_json::Value> for Period {
    type Error = InvalidScalar;

    fn try_from(value: serde_json::Value) -> Result<Self, InvalidScalar> {
        // `0` is the only number that humantime accepts without a unit.
        let parsed = value.as_str().filter(|it| *it != "0").and_then(|it| humantime::parse_duration(it).ok());
        let expected = InvalidScalar("a duration with a unit, such as 90s, 1h30m or 7d");
        parsed.filter(|it| *it <= MAX_PERIOD).map(Self).ok_or(expected)
    }
}

/// A number of bytes, written like a Kubernetes quantity: `2Gi` or `500M`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Bytes(pub u64);

impl TryFrom<String> for Bytes {
    type Error = InvalidScalar;

    fn try_from(text: String) -> Result<Self, InvalidScalar> {
        let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len()));
        let power =
            |units: [&str; 5], base: u64| Some(base.pow(units.iter().position(|it| *it == unit)? as u32));
        let factor = power(["", "k", "M", "G", "T"], 1000).or(power(["", "Ki", "Mi", "Gi", "Ti"], 1024));
        let bytes = factor.and_then(|factor| factor.checked_mul(number.parse().ok()?));
        bytes.map(Self).ok_or(InvalidScalar("a size without decimals, such as 2Gi or 500M"))
    }
}

/// An IP address, a DNS name, or a wildcard such as `*.example.com`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct CertificateName(pub SubjectAltName);

impl TryFrom<String> for CertificateName {
    type Error = InvalidName;

    fn try_from(text: String) -> Result<Self, InvalidName> {
        SubjectAltName::parse_with_wildcard(&text).map(Self)
    }
}

/// An address in the form `HOST:PORT`, or `[ADDRESS]:PORT` for IPv6.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct HostPort {
    /// A DNS name or an IP address.
    pub host: SubjectAltName,
    /// A port other than 0.
    pub port: u16,
}

impl HostPort {
    /// Parses `https://HOST:PORT`. Returns `None` for any other form.
    #[must_use]
    pub(crate) fn from_https_url(url: &str) -> Option<Self> {
        url.strip_prefix("https://")?.parse().ok()
    }
}

impl FromStr for HostPort {
    type Err = InvalidScalar;

    fn from_str(text: &str) -> Result<Self, InvalidScalar> {
        let by_address = text.parse::<SocketAddr>().ok().map(|it| (SubjectAltName::Ip(it.ip()), it.port()));
        let by_name = || {
            let (host, port) = text.split_once(':')?;
            Some((host.parse().ok()?, port.parse().ok()?))
        };
        let parsed = by_address.or_else(by_name).filter(|(_, port)| *port != 0);
        let expected = InvalidScalar("HOST:PORT, such as api.example.com:6443 or [2001:db8::9]:6443");
        parsed.map(|(host, port)| Self { host, port }).ok_or(expected)
    }
}

impl TryFrom<String> for HostPort {
    type Error = InvalidScalar;

    fn try_from(text: String) -> Result<Self, InvalidScalar> {
        text.parse()
    }
}

impl Display for HostPort {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host {
            SubjectAltName::Ip(address @ IpAddr::V6(_)) => write!(formatter, "[{address}]:{}", self.port),
            _ => write!(formatter, "{}:{}", self.host, self.port),
        }
    }
}
