//! The current addresses of a release's Pods, which DNS may not have yet
//! (`docs/design/management-cluster.md#address-hints`). Like the resolver, they belong to the whole
//! process.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::LazyLock;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use tokio::sync::watch;

/// Addresses by DNS name. A name has no cluster domain, as in `demo-etcd-0.demo-etcd-peers.tenant.svc`.
pub type AddressHints = BTreeMap<String, BTreeSet<IpAddr>>;

static CURRENT: LazyLock<watch::Sender<AddressHints>> = LazyLock::new(watch::Sender::default);

/// Replaces the hints of this process.
pub fn set(hints: AddressHints) {
    CURRENT.send_if_modified(|current| {
        let is_modified = *current != hints;
        *current = hints;
        is_modified
    });
}

/// Returns the hints for a DNS name. The set is empty if there are none.
pub fn of(name: &str) -> BTreeSet<IpAddr> {
    CURRENT.borrow().get(name).cloned().unwrap_or_default()
}

/// Returns a receiver of the changes from now on.
pub fn subscribe() -> watch::Receiver<AddressHints> {
    CURRENT.subscribe()
}

/// Returns the records that cluster DNS derives from the `EndpointSlices` of headless Services.
pub fn from_slices<'a>(slices: impl IntoIterator<Item = &'a EndpointSlice>) -> AddressHints {
    let mut hints = AddressHints::new();
    for slice in slices {
        let service = slice.metadata.labels.as_ref().and_then(|it| it.get("kubernetes.io/service-name"));
        let Some((service, namespace)) = service.zip(slice.metadata.namespace.as_ref()) else { continue };
        let domain = format!("{service}.{namespace}.svc");

        for endpoint in &slice.endpoints {
            // Kubernetes treats an endpoint without this condition as ready.
            if endpoint.conditions.as_ref().and_then(|it| it.ready) == Some(false) {
                continue;
            }

            let addresses: Vec<IpAddr> = endpoint.addresses.iter().filter_map(|it| it.parse().ok()).collect();
            if let Some(host) = &endpoint.hostname {
                hints.entry(format!("{host}.{domain}")).or_default().extend(&addresses);
            }
            hints.entry(domain.clone()).or_default().extend(&addresses);
        }
    }
    hints
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_service_has_its_ready_endpoints_of_both_families_and_a_name_for_each_hostname() {
        let slice = |family, endpoints| {
            let metadata = json!({"namespace": "n", "labels": {"kubernetes.io/service-name": "peers"}});
            let slice = json!({"metadata": metadata, "addressType": family, "endpoints": endpoints});
            serde_json::from_value::<EndpointSlice>(slice).unwrap()
        };

        let unready = json!({"addresses": ["10.0.0.3"], "hostname": "b", "conditions": {"ready": false}});
        let slices = [
            slice(
                "IPv4",
                json!([{"addresses": ["10.0.0.1"], "hostname": "a"}, {"addresses": ["10.0.0.2"]}, unready]),
            ),
            slice(
                "IPv6",
                json!([{"addresses": ["fd00::1"], "hostname": "a", "conditions": {"ready": true}}]),
            ),
            slice("IPv4", json!(null)),
        ];

        assert_eq!(
            json!(from_slices(&slices)),
            json!({"peers.n.svc": ["10.0.0.1", "10.0.0.2", "fd00::1"], "a.peers.n.svc": ["10.0.0.1", "fd00::1"]})
        );
    }
}
