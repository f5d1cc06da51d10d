//! The list of desired objects. No I/O.

use serde_json::Value;

use crate::endpoints::{self, ApiServerAddress};
use crate::roles;

/// The kinds of managed objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    /// rbac.authorization.k8s.io/v1 `ClusterRole`.
    ClusterRole,
    /// rbac.authorization.k8s.io/v1 `ClusterRoleBinding`.
    ClusterRoleBinding,
    /// rbac.authorization.k8s.io/v1 `Role`.
    Role,
    /// rbac.authorization.k8s.io/v1 `RoleBinding`.
    RoleBinding,
    /// v1 `Endpoints`.
    Endpoints,
    /// discovery.k8s.io/v1 `EndpointSlice`.
    EndpointSlice,
    /// v1 `ConfigMap`.
    ConfigMap,
    /// v1 `Service`.
    Service,
    /// v1 `ServiceAccount`.
    ServiceAccount,
    /// apps/v1 `DaemonSet`.
    DaemonSet,
    /// apps/v1 `Deployment`.
    Deployment,
}

/// The desired state of one object. Fields that it does not set are left alone.
#[derive(Debug, Clone, PartialEq)]
pub struct Desired {
    /// Its kind.
    pub resource: Resource,
    /// Its namespace, if its kind has one.
    pub namespace: Option<&'static str>,
    /// Its name.
    pub name: String,
    /// The whole object, with apiVersion, kind and metadata.
    pub body: Value,
    /// Whether the object should exist. If not, it is deleted, provided that Pilothouse manages it.
    pub exists: bool,
    /// Whether the object is left alone once a user has changed one of these fields.
    pub keep_edits: bool,
}

/// The inputs of the list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostedObjects {
    /// The addresses at which Pods reach the API servers. If empty, the endpoints of the
    /// `kubernetes` Service are left alone.
    pub api_server_addresses: Vec<ApiServerAddress>,
    /// The port at those addresses.
    pub api_server_port: u16,
    /// Whether anyone may read the discovery documents of the ServiceAccount issuer.
    pub anonymous_issuer_discovery: bool,
    /// The sequence number of the valid admin kubeconfigs. If it is unknown, their binding is left
    /// alone, because a guess could undo a revocation.
    pub admin_kubeconfig: Option<u64>,
}

impl Resource {
    /// Its group and version.
    #[must_use]
    pub const fn api_version(self) -> &'static str {
        match self {
            Self::ClusterRole | Self::ClusterRoleBinding | Self::Role | Self::RoleBinding => {
                "rbac.authorization.k8s.io/v1"
            }
            Self::Endpoints | Self::ConfigMap | Self::Service | Self::ServiceAccount => "v1",
            Self::DaemonSet | Self::Deployment => "apps/v1",
            Self::EndpointSlice => "discovery.k8s.io/v1",
        }
    }

    /// Its kind.
    #[must_use]
    pub const fn kind(self) -> &'static str {
        match self {
            Self::ClusterRole => "ClusterRole",
            Self::ClusterRoleBinding => "ClusterRoleBinding",
            Self::Role => "Role",
            Self::RoleBinding => "RoleBinding",
            Self::Endpoints => "Endpoints",
            Self::EndpointSlice => "EndpointSlice",
            Self::ConfigMap => "ConfigMap",
            Self::Service => "Service",
            Self::ServiceAccount => "ServiceAccount",
            Self::DaemonSet => "DaemonSet",
            Self::Deployment => "Deployment",
        }
    }

    /// Its name in URLs.
    #[must_use]
    pub const fn plural(self) -> &'static str {
        match self {
            Self::ClusterRole => "clusterroles",
            Self::ClusterRoleBinding => "clusterrolebindings",
            Self::Role => "roles",
            Self::RoleBinding => "rolebindings",
            Self::Endpoints => "endpoints",
            Self::EndpointSlice => "endpointslices",
            Self::ConfigMap => "configmaps",
            Self::Service => "services",
            Self::ServiceAccount => "serviceaccounts",
            Self::DaemonSet => "daemonsets",
            Self::Deployment => "deployments",
        }
    }
}

impl Desired {
    /// Kind, namespace if it has one, and name: "Endpoints default/kubernetes".
    #[must_use]
    pub fn describe(&self) -> String {
        match self.namespace {
            Some(namespace) => format!("{} {namespace}/{}", self.resource.kind(), self.name),
            None => format!("{} {}", self.resource.kind(), self.name),
        }
    }
}

impl HostedObjects {
    /// Returns the desired objects in order. The endpoints come first, because an admission webhook
    /// for the other objects may need them. Roles come before their bindings.
    #[must_use]
    pub fn desired(&self) -> Vec<Desired> {
        let mut list = endpoints::desired(&self.api_server_addresses, self.api_server_port);
        list.extend(self.admin_kubeconfig.map(roles::administrators));
        list.extend(roles::desired());
        list.push(roles::issuer_discovery(self.anonymous_issuer_discovery));
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_whole_list() {
        let objects = HostedObjects {
            api_server_addresses: ["192.0.2.10", "2001:db8::10"].map(|text| text.parse().unwrap()).to_vec(),
            api_server_port: 6443,
            anonymous_issuer_discovery: true,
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
