//! A DNS name with one address per replica, such as a headless Service. Its addresses are those of DNS
//! and of the [address hints](net::address_hints). Either source can be stale, so neither replaces the other.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use crate::config::HostPort;

const DNS_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a name that has hints. It is below the time that a proxy allows for one name, so the
/// proxy still gets the hints if DNS does not respond.
const DNS_TIMEOUT_WITH_HINTS: Duration = Duration::from_millis(800);

/// `HOST:PORT`, where the host has one address per replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaService {
    host: String,
    port: u16,
}

/// The text is not of the form `HOST:PORT`.
#[derive(Debug, thiserror::Error)]
#[error("expected HOST:PORT")]
pub struct InvalidReplicaService;

/// A failed DNS lookup of the host in the first field.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    /// The name does not resolve. This is normal before the first Pod exists.
    #[error("{0} has no address yet")]
    NoAddress(String, #[source] Option<std::io::Error>),
    /// The resolver did not respond.
    #[error("DNS lookup of {0} timed out after {timeout:?}", timeout = DNS_TIMEOUT)]
    Timeout(String),
}

impl FromStr for ReplicaService {
    type Err = InvalidReplicaService;

    fn from_str(text: &str) -> Result<Self, InvalidReplicaService> {
        let (host, port) = text.rsplit_once(':').ok_or(InvalidReplicaService)?;
        let port: u16 = port.parse().map_err(|_| InvalidReplicaService)?;
        if host.is_empty() || host.contains('/') || port == 0 {
            return Err(InvalidReplicaService);
        }
        Ok(Self { host: host.to_owned(), port })
    }
}

impl From<HostPort> for ReplicaService {
    fn from(HostPort { host, port }: HostPort) -> Self {
        let host = host.to_string();
        Self { host: if host.contains(':') { format!("[{host}]") } else { host }, port }
    }
}

impl fmt::Display for ReplicaService {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.host, self.port)
    }
}

impl ReplicaService {
    /// Returns the port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the current addresses, sorted and deduplicated. There is at least one.
    pub async fn resolve(&self) -> Result<Vec<SocketAddr>, ResolveError> {
        let host = self.host.trim_start_matches('[').trim_end_matches(']');
        let hints = net::address_hints::of(host);
        let limit = if hints.is_empty() { DNS_TIMEOUT } else { DNS_TIMEOUT_WITH_HINTS };

        let mut addresses: Vec<_> = hints.into_iter().map(|it| SocketAddr::new(it, self.port)).collect();
        match tokio::time::timeout(limit, tokio::net::lookup_host((host, self.port))).await {
            Ok(Ok(found)) => addresses.extend(found),
            // The hints take the place of a failed lookup.
            _ if !addresses.is_empty() => {}
            Ok(Err(error)) => return Err(ResolveError::NoAddress(host.to_owned(), Some(error))),
            Err(_elapsed) => return Err(ResolveError::Timeout(host.to_owned())),
        }

        addresses.sort();
        addresses.dedup();
        if addresses.is_empty() { Err(ResolveError::NoAddress(host.to_owned(), None)) } else { Ok(addresses) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_host_and_port() {
        let name: ReplicaService = "replicas.n.svc:6443".parse().unwrap();
        assert_eq!(name, ReplicaService { host: "replicas.n.svc".into(), port: 6443 });
        assert_eq!(name.to_string(), "replicas.n.svc:6443");
        for wrong in ["replicas.n.svc", ":6443", "a:0", "a:b", "https://a:x", "https://a:1"] {
            assert!(wrong.parse::<ReplicaService>().is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn resolves_both_address_families_and_reports_a_missing_name() {
        for address in ["127.0.0.7:6443", "[::1]:8686"] {
            let name: ReplicaService = address.parse().unwrap();
            assert_eq!(name.resolve().await.unwrap(), [address.parse().unwrap()]);
        }
        // A label of 64 characters fails without a DNS query.
        let missing: ReplicaService = format!("{}.invalid:1", "n".repeat(64)).parse().unwrap();
        let why = missing.resolve().await.unwrap_err().to_string();
        assert!(why.contains("has no address yet"), "{why}");
    }

    #[tokio::test]
    async fn hints_add_to_dns_and_replace_a_failed_lookup() {
        let missing = format!("{}.invalid", "h".repeat(64));
        let hints = ["127.0.0.9", &missing].map(|name| (name.to_owned(), [[10, 0, 0, 1].into()].into()));
        net::address_hints::set(hints.into());
        let resolve = async |host| {
            let found = format!("{host}:1").parse::<ReplicaService>().unwrap().resolve().await;
            format!("{:?}", found.unwrap())
        };
        assert_eq!(resolve("127.0.0.9").await, "[10.0.0.1:1, 127.0.0.9:1]");
        assert_eq!(resolve(&missing).await, "[10.0.0.1:1]");
    }
}
