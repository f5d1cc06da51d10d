//! Builds roles and bindings. No I/O.

pub(crate) mod components;

use serde_json::{Value, json};

use crate::reconcile::desired::{Desired, KUBE_SYSTEM, Resource, object};

const GROUP: &str = "rbac.authorization.k8s.io";

pub(crate) fn rule(group: &str, resources: &[&str], verbs: &[&str]) -> Value {
    json!({ "apiGroups": [group], "resources": resources, "verbs": verbs })
}

pub(crate) fn subject(kind: &str, name: &str) -> Value {
    match kind {
        "ServiceAccount" => json!({ "kind": kind, "name": name, "namespace": KUBE_SYSTEM }),
        _ => json!({ "apiGroup": GROUP, "kind": kind, "name": name }),
    }
}

pub(crate) fn read_config_map(name: &str) -> Value {
    json!({ "apiGroups": [""], "resources": ["configmaps"], "resourceNames": [name], "verbs": ["get"] })
}

/// Binds a Role in `namespace`, or else a `ClusterRole`.
pub(crate) fn binding(
    namespace: Option<&'static str>,
    name: &str,
    role: &str,
    subjects: &[Value],
) -> Desired {
    let (resource, kind) = match namespace {
        Some(_) => (Resource::RoleBinding, "Role"),
        None => (Resource::ClusterRoleBinding, "ClusterRole"),
    };
    let role = json!({ "apiGroup": GROUP, "kind": kind, "name": role });
    object(resource, namespace, name, json!({ "roleRef": role, "subjects": subjects }))
}

/// Returns a Role in `namespace`, or else a `ClusterRole`, and a binding with the same name.
pub(crate) fn grant(
    namespace: Option<&'static str>,
    name: &str,
    rules: &[Value],
    subjects: &[Value],
) -> [Desired; 2] {
    let resource = if namespace.is_some() { Resource::Role } else { Resource::ClusterRole };
    [object(resource, namespace, name, json!({ "rules": rules })), binding(namespace, name, name, subjects)]
}
