//! The desired state of an object in the hosted cluster. No I/O.

use pki_certificates::sha256_hex;
use serde_json::{Value, json};

use crate::bounded::object_path;

pub(crate) const MANAGED_BY: &str = "app.kubernetes.io/managed-by";

/// The kinds of managed objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource {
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
    /// policy/v1 `PodDisruptionBudget`.
    PodDisruptionBudget,
    /// flowcontrol.apiserver.k8s.io/v1 `FlowSchema`.
    FlowSchema,
    /// flowcontrol.apiserver.k8s.io/v1 `PriorityLevelConfiguration`.
    PriorityLevelConfiguration,
}

/// The desired state of one object. Fields that it does not set are left alone.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Desired {
    /// Its kind.
    pub(crate) resource: Resource,
    /// Its namespace, if its kind has one.
    pub(crate) namespace: Option<&'static str>,
    /// Its name.
    pub(crate) name: String,
    /// The whole object, with apiVersion, kind and metadata.
    pub(crate) body: Value,
    /// Whether the object should exist. If not, it is deleted, provided that Pilothouse manages it.
    pub(crate) exists: bool,
    /// The fields that are only defaults, such as `.spec.replicas`. A tenant's change to one is kept.
    pub(crate) editable: Vec<String>,
    /// The path of the workload whose editable configuration this is. The object is deleted only just
    /// before that workload, and only if nobody has edited it.
    pub(crate) configures: Option<String>,
    /// Whether it is certain that no manifest defines the object. Fields from an earlier manifest are
    /// then removed.
    pub(crate) has_no_manifest: bool,
}

impl Resource {
    /// Its group and version.
    pub(crate) const fn api_version(self) -> &'static str {
        match self {
            Self::ClusterRole | Self::ClusterRoleBinding | Self::Role | Self::RoleBinding => {
                "rbac.authorization.k8s.io/v1"
            }
            Self::Endpoints | Self::ConfigMap | Self::Service | Self::ServiceAccount => "v1",
            Self::DaemonSet | Self::Deployment => "apps/v1",
            Self::PodDisruptionBudget => "policy/v1",
            Self::EndpointSlice => "discovery.k8s.io/v1",
            Self::FlowSchema | Self::PriorityLevelConfiguration => "flowcontrol.apiserver.k8s.io/v1",
        }
    }

    /// Its kind.
    pub(crate) const fn kind(self) -> &'static str {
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
            Self::PodDisruptionBudget => "PodDisruptionBudget",
            Self::FlowSchema => "FlowSchema",
            Self::PriorityLevelConfiguration => "PriorityLevelConfiguration",
        }
    }

    /// Its name in URLs.
    pub(crate) const fn plural(self) -> &'static str {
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
            Self::PodDisruptionBudget => "poddisruptionbudgets",
            Self::FlowSchema => "flowschemas",
            Self::PriorityLevelConfiguration => "prioritylevelconfigurations",
        }
    }
}

impl Desired {
    /// Its path in the API.
    pub(crate) fn path(&self) -> String {
        object_path(
            self.resource.api_version(),
            self.resource.plural(),
            self.namespace.unwrap_or_default(),
            &self.name,
        )
    }

    /// Kind, namespace if it has one, and name: "Endpoints default/kubernetes".
    pub(crate) fn describe(&self) -> String {
        match self.namespace {
            Some(namespace) => format!("{} {namespace}/{}", self.resource.kind(), self.name),
            None => format!("{} {}", self.resource.kind(), self.name),
        }
    }
}

/// Returns an object that must exist, with Pilothouse's label. `rest` has its top-level fields
/// other than apiVersion, kind and metadata.
pub(crate) fn object(
    resource: Resource,
    namespace: Option<&'static str>,
    name: &str,
    rest: Value,
) -> Desired {
    let mut metadata = json!({ "name": name, "labels": { MANAGED_BY: "pilothouse" } });
    if let Some(namespace) = namespace {
        metadata["namespace"] = namespace.into();
    }

    let mut body =
        json!({ "apiVersion": resource.api_version(), "kind": resource.kind(), "metadata": metadata });
    if let (Some(body), Value::Object(rest)) = (body.as_object_mut(), rest) {
        body.extend(rest);
    }

    Desired {
        resource,
        namespace,
        name: name.to_owned(),
        body,
        exists: true,
        editable: Vec::new(),
        configures: None,
        has_no_manifest: false,
    }
}

pub(crate) const KUBE_SYSTEM: Option<&str> = Some("kube-system");

pub(crate) fn yaml(document: &Value) -> String {
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    // If serialization fails, JSON serves as well, because it is valid YAML.
    serde_saphyr::to_string_with_options(document, options).unwrap_or_else(|_| document.to_string())
}

pub(crate) fn short_hash(text: &str) -> String {
    let mut hash = sha256_hex(text.as_bytes());
    hash.truncate(16);
    hash
}
