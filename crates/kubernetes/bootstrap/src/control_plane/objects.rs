//! The list of objects that the control plane itself needs in the hosted cluster. No I/O.

use crate::endpoints::objects::ApiServerAddress;
use crate::rbac::components;
use crate::reconcile::desired::Desired;
use crate::{endpoints, flow_control};

/// The inputs of the list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HostedObjects {
    /// The addresses at which Pods reach the API servers. If empty, the endpoints of the
    /// `kubernetes` Service are left alone.
    pub(crate) api_server_addresses: Vec<ApiServerAddress>,
    /// The port at those addresses.
    pub(crate) api_server_port: u16,
    /// Whether anyone may read the discovery documents of the ServiceAccount issuer.
    pub(crate) anonymous_issuer_discovery: bool,
    /// The shares of each priority level for lists. 0 removes the levels.
    pub(crate) list_concurrency_shares: u8,
    /// The ServiceAccounts in kube-system that the cloud provider's own code uses.
    pub(crate) cloud_accounts: Vec<String>,
    /// The sequence number of the valid admin kubeconfigs. If it is unknown, their binding is left
    /// alone, because a guess could undo a revocation.
    pub(crate) admin_kubeconfig: Option<u64>,
}

impl HostedObjects {
    /// Returns the desired objects in order. The endpoints come first, because an admission webhook
    /// for the other objects may need them. Roles come before their bindings.
    pub(crate) fn desired(&self) -> Vec<Desired> {
        let mut list = endpoints::objects::desired(&self.api_server_addresses, self.api_server_port);
        list.extend(self.admin_kubeconfig.map(components::administrators));
        list.extend(components::desired(&self.cloud_accounts));
        list.push(components::issuer_discovery(self.anonymous_issuer_discovery));
        list.extend(flow_control::desired(self.list_concurrency_shares));
        list
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::reconcile::desired::Resource;

    #[test]
    fn the_whole_list() {
        let objects = HostedObjects {
            api_server_addresses: ["192.0.2.10", "2001:db8::10"].map(|text| text.parse().unwrap()).to_vec(),
            api_server_port: 6443,
            anonymous_issuer_discovery: true,
            list_concurrency_shares: 8,
            cloud_accounts: Vec::new(),
            admin_kubeconfig: Some(2),
        };
        let bodies: Vec<Value> = objects.desired().into_iter().map(|desired| desired.body).collect();
        insta::assert_snapshot!(serde_json::to_string_pretty(&bodies).unwrap());
    }

    #[test]
    fn bodies_match_their_list_entries() {
        for desired in (HostedObjects { api_server_port: 1, ..HostedObjects::default() }).desired() {
            assert_eq!(desired.body["apiVersion"], desired.resource.api_version());
            assert_eq!(desired.body["kind"], desired.resource.kind());
            assert_eq!(desired.body["metadata"]["name"], desired.name.as_str());
            assert_eq!(desired.body["metadata"].get("namespace").and_then(Value::as_str), desired.namespace);
        }
    }

    #[test]
    fn without_an_address_the_endpoints_are_left_alone() {
        let list = HostedObjects::default().desired();
        assert!(
            list.iter()
                .all(|desired| !matches!(desired.resource, Resource::Endpoints | Resource::EndpointSlice))
        );
    }
}
