//! Finds the health endpoints of the other replicas of a component.

use std::net::IpAddr;

use tokio::sync::watch;

use crate::ReplicaService;

/// The source of the other replicas' addresses.
#[derive(Debug, Clone)]
pub enum Replicas {
    /// Health URLs that the component finds itself, as an adopted API server does. `None` while it is
    /// still searching. The list stays empty for a component that does not search.
    Discovered(watch::Sender<Option<Vec<String>>>),
    /// A fixed list of health URLs.
    Listed(Vec<String>),
    /// The addresses of a name that lists all replicas, ready or not.
    Service {
        /// The name. A dual-stack Pod has two addresses.
        service: ReplicaService,
        /// This Pod's addresses, which are excluded.
        own: Vec<IpAddr>,
    },
}

impl Replicas {
    /// Returns the health URLs of the other replicas, or `None` if the lookup failed.
    pub async fn health_urls(&self) -> Option<Vec<String>> {
        match self {
            Self::Discovered(found) => found.borrow().clone(),
            Self::Listed(endpoints) => Some(endpoints.clone()),
            Self::Service { service, own } => resolve(service, own).await,
        }
    }
}

/// Returns the health URLs of the other replicas, or `None` if the lookup failed.
async fn resolve(service: &ReplicaService, own: &[IpAddr]) -> Option<Vec<String>> {
    match service.resolve().await {
        Ok(addresses) => {
            let is_own = |ip: IpAddr| own.iter().any(|local| local.to_canonical() == ip.to_canonical());
            let others = addresses.iter().filter(|address| !is_own(address.ip()));
            Some(others.map(|address| format!("http://{address}")).collect())
        }
        Err(error) => {
            tracing::debug!(
                %service,
                error = base_telemetry::error_chain(&error),
                "cannot resolve the replicas"
            );
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn all_own_addresses_are_excluded() {
        for (service, others) in [
            ("127.0.0.1:8686", vec![]),
            ("[::1]:8686", vec![]),
            ("127.0.0.2:8686", vec!["http://127.0.0.2:8686".to_owned()]),
            ("[::2]:8686", vec!["http://[::2]:8686".to_owned()]),
        ] {
            for own in [["127.0.0.1", "::1"], ["::1", "::ffff:127.0.0.1"]] {
                let own: [IpAddr; 2] = own.map(|address| address.parse().unwrap());
                let found = resolve(&service.parse().unwrap(), &own).await;
                assert_eq!(found.as_ref(), Some(&others), "{service} {own:?}");
            }
        }
    }
}
