//! Determines the addresses for the endpoints of the `kubernetes` Service: from flags, from DNS
//! names, or from a Service in the management cluster.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use base_telemetry::error_chain;
use k8s_openapi::api::core::v1::Service;
use net::management_api::{Followed, ManagementApi, follow, load_balancer};

use super::advertised::{Advertised, WatchedService, port_of};
use super::objects::ApiServerAddress;

/// A lookup that times out is retried in the next round.
const DNS_TIMEOUT: Duration = Duration::from_secs(3);

/// The source has no address. `service` is `NAMESPACE/NAME`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("no address for the API servers")]
    Names(#[source] ResolveError),
    #[error("no address for Service {service}")]
    LoadBalancer { service: String, source: ResolveError },
    /// The Service has never had an address. `status` is what its watch has last seen.
    #[error("no address for Service {service}: {status}")]
    Service { service: String, status: String },
}

/// DNS names do not resolve to an address that Pods can reach.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResolveError {
    #[error("{name} does not resolve")]
    Lookup { name: String, source: std::io::Error },
    #[error("DNS lookup of {name} timed out after {DNS_TIMEOUT:?}")]
    Timeout { name: String },
    #[error("{} has no usable address", names.join(", "))]
    Unusable { names: Vec<String> },
}

/// The source of the addresses.
pub(crate) enum EndpointSource {
    /// Fixed addresses. If empty, the endpoints are left alone.
    Given(Vec<ApiServerAddress>),
    /// DNS names, resolved in each round (`docs/design/nodes.md#dns-records`).
    Named {
        names: Vec<String>,
        /// The result of the last successful lookup. It stays in use while lookups fail.
        last: RefCell<Option<Vec<ApiServerAddress>>>,
        /// Is used until the first lookup succeeds.
        fallback: Option<Box<EndpointService>>,
    },
    /// A Service in the management cluster.
    Service(Box<EndpointService>),
}

/// The addresses to publish.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) addresses: Vec<ApiServerAddress>,
    /// The port of the fallback Service, if the addresses are its own. Otherwise the configured port
    /// applies.
    pub(crate) port: Option<u16>,
    /// Why these are not the current addresses of the names.
    unresolved: Option<ResolveError>,
}

/// A watched Service. Its last known addresses stay in use while the management API is unavailable.
pub(crate) struct EndpointService {
    api: ManagementApi,
    name: String,
    seen: RefCell<Seen>,
    port: Cell<Option<u16>>,
    /// Another user of the same watch.
    shared_with: Option<Rc<WatchedService>>,
}

/// What the watch of a Service has delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Seen {
    /// The last usable addresses. `None` if the Service has never had any.
    location: Option<Location>,
    /// Describes the last event, for logs and errors.
    status: String,
}

/// The external addresses of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Location {
    Addresses(Vec<ApiServerAddress>),
    /// Some load balancers have no fixed address.
    Hostnames(Vec<String>),
}

impl Found {
    /// The source's own addresses, which use the configured port.
    fn current(addresses: Vec<ApiServerAddress>) -> Self {
        Self { addresses, port: None, unresolved: None }
    }
}

impl EndpointSource {
    /// Lets one watch serve `advertised` too, if both use the same Service.
    pub(crate) fn share_watch_with(&mut self, advertised: &mut Advertised) {
        if let Self::Service(service) | Self::Named { fallback: Some(service), .. } = self {
            service.shared_with = advertised.share_watch(&service.name);
        }
    }

    /// Returns the current addresses.
    pub(crate) async fn addresses(&self) -> Result<Found, AddressError> {
        match self {
            Self::Given(addresses) => Ok(Found::current(addresses.clone())),
            Self::Service(service) => Ok(Found::current(service.addresses().await?)),
            Self::Named { names, last, fallback } => {
                let why = match resolve(names).await {
                    Ok(addresses) => {
                        last.replace(Some(addresses.clone()));
                        return Ok(Found::current(addresses));
                    }
                    Err(why) => why,
                };

                let last_resolved = last.borrow().clone();
                if let Some(addresses) = last_resolved {
                    return Ok(Found { addresses, port: None, unresolved: Some(why) });
                }

                let Some(service) = fallback else { return Err(AddressError::Names(why)) };
                let addresses = service.addresses().await?;
                Ok(Found { addresses, port: service.port.get(), unresolved: Some(why) })
            }
        }
    }

    /// Keeps the source up to date. Never returns.
    pub(crate) async fn watch(&self) {
        match self {
            Self::Given(_) | Self::Named { fallback: None, .. } => std::future::pending().await,
            Self::Service(service) | Self::Named { fallback: Some(service), .. } => service.follow().await,
        }
    }
}

/// Describes a name that does not resolve, or returns an empty text.
pub(crate) fn missing_record(found: &Result<Found, AddressError>) -> String {
    match found {
        Ok(Found { addresses, unresolved: Some(why), .. }) => {
            let addresses = joined(addresses.iter().map(ToString::to_string));
            format!("{}; Pods reach the API at {addresses} in the meantime", error_chain(why))
        }
        Err(AddressError::Names(why)) => error_chain(why),
        _ => String::new(),
    }
}

impl EndpointService {
    /// Returns the Service `name`, without contacting the cluster.
    pub(crate) fn new(api: ManagementApi, name: &str) -> Self {
        let seen = Seen { location: None, status: "not read yet".to_owned() };
        Self {
            api,
            name: name.to_owned(),
            seen: RefCell::new(seen),
            port: Cell::new(None),
            shared_with: None,
        }
    }

    async fn follow(&self) {
        follow::<Service>(&self.api, &self.name, |followed| self.update(followed)).await;
    }

    /// Applies a watch event, and passes it on to the other user of the watch.
    fn update(&self, followed: Followed<Service>) {
        if let Some(other) = &self.shared_with {
            other.update(&followed);
        }
        if let Followed::Present(service) = &followed {
            self.port.set(port_of(service, "https"));
        }

        let before = self.seen.borrow().clone();
        let now = after_event(before.clone(), followed);
        if now != before {
            tracing::info!(service = self.name, status = now.status, "the API servers' Service has changed");
        }
        *self.seen.borrow_mut() = now;
    }

    async fn addresses(&self) -> Result<Vec<ApiServerAddress>, AddressError> {
        let Seen { location, status } = self.seen.borrow().clone();
        let service = format!("{}/{}", self.api.namespace(), self.name);
        match location {
            Some(Location::Addresses(addresses)) => Ok(addresses),
            Some(Location::Hostnames(names)) => {
                resolve(&names).await.map_err(|source| AddressError::LoadBalancer { service, source })
            }
            None => Err(AddressError::Service { service, status }),
        }
    }
}

/// Returns the state after a watch event. An event without usable addresses changes only the
/// status.
fn after_event(before: Seen, followed: Followed<Service>) -> Seen {
    match followed {
        Followed::Present(service) => match location_of(&service) {
            Ok(location) => {
                let status = match &location {
                    Location::Addresses(addresses) => joined(addresses.iter().map(ToString::to_string)),
                    Location::Hostnames(names) => joined(names.iter().cloned()),
                };
                Seen { location: Some(location), status }
            }
            Err(status) => Seen { status, ..before },
        },
        Followed::Absent => Seen { status: "it does not exist".to_owned(), ..before },
        Followed::Unavailable(error) => Seen { status: error.summary(), ..before },
    }
}

/// Returns the load balancer's IPs, or else its hostnames, or else the Service's cluster IPs.
fn location_of(service: &Service) -> Result<Location, String> {
    let ingress = load_balancer(service);
    let mut rejected = Vec::new();

    let balanced = parse_usable(ingress.iter().filter_map(|entry| entry.ip.as_deref()), &mut rejected);
    if !balanced.is_empty() {
        return Ok(Location::Addresses(balanced));
    }

    let names: Vec<String> = ingress.iter().filter_map(|entry| entry.hostname.clone()).collect();
    if !names.is_empty() {
        return Ok(Location::Hostnames(names));
    }

    let inside = parse_usable(cluster_ips(service), &mut rejected);
    if !inside.is_empty() {
        return Ok(Location::Addresses(inside));
    }

    rejected.insert(0, "it has no address that Pods can reach".to_owned());
    Err(rejected.join("; "))
}

/// Returns the addresses that can be endpoints, and adds the objections to the others to `rejected`.
fn parse_usable<'a>(
    texts: impl IntoIterator<Item = &'a str>,
    rejected: &mut Vec<String>,
) -> Vec<ApiServerAddress> {
    let mut addresses = Vec::new();
    for text in texts {
        match text.parse::<ApiServerAddress>() {
            Ok(address) => addresses.push(address),
            Err(error) => rejected.push(error.to_string()),
        }
    }
    addresses
}

/// Returns no address for a headless Service.
fn cluster_ips(service: &Service) -> Vec<&str> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let mut addresses: Vec<&str> = match spec.cluster_ips.as_deref() {
        Some([]) | None => spec.cluster_ip.as_deref().into_iter().collect(),
        Some(several) => several.iter().map(String::as_str).collect(),
    };
    addresses.retain(|address| !["", "None"].contains(address));
    addresses
}

/// Resolves names, because endpoints can hold only IP addresses. The cluster IP is not an
/// alternative: workers outside the management cluster cannot reach it.
async fn resolve(names: &[String]) -> Result<Vec<ApiServerAddress>, ResolveError> {
    let mut addresses: Vec<ApiServerAddress> = Vec::new();
    for name in names {
        let found = tokio::time::timeout(DNS_TIMEOUT, tokio::net::lookup_host((name.as_str(), 0))).await;
        match found {
            Ok(Ok(found)) => {
                addresses.extend(
                    found.filter_map(|address| address.ip().to_string().parse::<ApiServerAddress>().ok()),
                );
            }
            Ok(Err(source)) => return Err(ResolveError::Lookup { name: name.clone(), source }),
            Err(_elapsed) => return Err(ResolveError::Timeout { name: name.clone() }),
        }
    }

    addresses.sort();
    addresses.dedup();
    if addresses.is_empty() { Err(ResolveError::Unusable { names: names.to_vec() }) } else { Ok(addresses) }
}

fn joined(texts: impl Iterator<Item = String>) -> String {
    texts.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn reached_by(spec: &Value, ingress: &Value) -> Result<Location, String> {
        let service = json!({ "spec": spec, "status": { "loadBalancer": { "ingress": ingress } } });
        location_of(&serde_json::from_value(service).unwrap())
    }

    fn at(addresses: &[&str]) -> Location {
        Location::Addresses(addresses.iter().map(|address| address.parse().unwrap()).collect())
    }

    #[test]
    fn the_load_balancer_takes_precedence_over_the_cluster_ip() {
        let inside = json!({ "type": "LoadBalancer", "clusterIP": "10.96.0.9", "clusterIPs": ["10.96.0.9", "fd00::9"] });
        assert_eq!(reached_by(&inside, &json!([])), Ok(at(&["10.96.0.9", "fd00::9"])));
        assert_eq!(reached_by(&inside, &json!([{ "ip": "192.0.2.7" }])), Ok(at(&["192.0.2.7"])));
        assert_eq!(
            reached_by(&inside, &json!([{ "hostname": "lb.example" }])),
            Ok(Location::Hostnames(vec!["lb.example".into()]))
        );
        assert_eq!(
            reached_by(&inside, &json!([{ "hostname": "lb.example", "ip": "192.0.2.7" }])),
            Ok(at(&["192.0.2.7"]))
        );
        // Kubernetes rejects loopback addresses in endpoints.
        assert_eq!(reached_by(&inside, &json!([{ "ip": "127.0.0.1" }])), Ok(at(&["10.96.0.9", "fd00::9"])));
    }

    #[test]
    fn a_stale_load_balancer_status_is_ignored() {
        let spec = json!({ "type": "ClusterIP", "clusterIP": "10.96.0.9" });
        assert_eq!(reached_by(&spec, &json!([{ "ip": "192.0.2.7" }])), Ok(at(&["10.96.0.9"])));
    }

    #[test]
    fn a_missing_address_is_explained() {
        let why =
            reached_by(&json!({ "clusterIP": "None", "clusterIPs": ["None"] }), &json!([])).unwrap_err();
        assert!(why.contains("no address that Pods can reach"), "{why}");
    }

    #[tokio::test]
    async fn names_resolve_to_the_addresses_that_pods_can_reach() {
        let of = async |names: &[&str]| {
            resolve(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>()).await
        };
        // IP literals need no DNS server. Several names may have the same address.
        let known = ["192.0.2.7", "192.0.2.7", "2001:db8::7"];
        let expected: Vec<ApiServerAddress> =
            ["192.0.2.7", "2001:db8::7"].map(|address| address.parse().unwrap()).into();
        assert_eq!(of(&known).await.unwrap(), expected);

        let why = error_chain(&of(&["127.0.0.1"]).await.unwrap_err());
        assert!(why.contains("127.0.0.1 has no usable address"), "{why}");
    }

    #[test]
    fn the_last_address_outlives_the_service() {
        let nothing = Seen { location: None, status: String::new() };
        let service = json!({ "spec": { "clusterIP": "10.96.0.9" } });
        let seen =
            after_event(nothing, Followed::Present(Box::new(serde_json::from_value(service).unwrap())));
        assert_eq!(seen.status, "10.96.0.9");
        let gone = after_event(seen.clone(), Followed::Absent);
        assert_eq!((gone.location, gone.status.as_str()), (seen.location, "it does not exist"));
    }
}
