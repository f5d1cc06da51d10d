//! Roles and bindings that components need and Kubernetes does not ship. Pure.
//! Refuses rights for people beyond the one group of administrators.

use pki_certificates::identities;
use serde_json::{Value, json};

use crate::{Desired, Resource};

const GROUP: &str = "rbac.authorization.k8s.io";
/// Of upstream's own components.
const SYSTEM_NAMESPACE: Option<&str> = Some("kube-system");
/// Not `system:cloud-controller-manager`: clouds' own manifests name their role so, for one that runs inside the hosted cluster.
const CLOUD_CONTROLLER_MANAGER: &str = "pilothouse:cloud-controller-manager";
const CLOUD_CONTROLLER_MANAGER_ACCOUNTS: &str = "pilothouse:cloud-controller-manager-accounts";

pub(crate) fn desired() -> Vec<Desired> {
    vec![
        binding_of_group(
            "pilothouse:kubelet-clients",
            identities::KUBELET_CLIENTS_GROUP,
            "system:kubelet-api-admin",
        ),
        binding_of_group("pilothouse:cluster-admins", identities::ADMINISTRATORS_GROUP, "cluster-admin"),
        // API servers ask themselves which encryption keys they have loaded; only their metrics tell.
        binding_of_group(
            "pilothouse:api-servers-metrics",
            identities::KUBELET_CLIENTS_GROUP,
            "system:monitoring",
        ),
        cloud_controller_manager_role(),
        cloud_controller_manager_binding(),
        cloud_controller_manager_reads_authentication(),
        cloud_controller_manager_accounts(),
        cloud_controller_manager_accounts_binding(),
    ]
}

fn object(resource: Resource, namespace: Option<&'static str>, name: &str, rest: Value) -> Desired {
    let mut metadata = json!({ "name": name, "labels": { "app.kubernetes.io/managed-by": "pilothouse" } });
    if let Some(namespace) = namespace {
        metadata["namespace"] = namespace.into();
    }
    let mut body =
        json!({ "apiVersion": resource.api_version(), "kind": resource.kind(), "metadata": metadata });
    if let (Some(body), Value::Object(rest)) = (body.as_object_mut(), rest) {
        body.extend(rest);
    }
    Desired { resource, namespace, name: name.to_owned(), body, exists: true }
}

fn binding_of_group(name: &str, group: &str, role: &str) -> Desired {
    object(
        Resource::ClusterRoleBinding,
        None,
        name,
        json!({
            "roleRef": { "apiGroup": GROUP, "kind": "ClusterRole", "name": role },
            "subjects": [{ "apiGroup": GROUP, "kind": "Group", "name": group }],
        }),
    )
}

fn rule(group: &str, resources: &[&str], verbs: &[&str]) -> Value {
    json!({ "apiGroups": [group], "resources": resources, "verbs": verbs })
}

fn cloud_controller_manager() -> Value {
    json!([{ "apiGroup": GROUP, "kind": "User", "name": identities::CLOUD_CONTROLLER_MANAGER_USER }])
}

/// What k8s.io/cloud-provider's own controllers (node, node lifecycle, service, route), its leader election and its
/// delegated authentication ask for. Clouds that read more (Secrets, ConfigMaps) bring a role of their own.
fn cloud_controller_manager_role() -> Desired {
    let own_lease = json!({
        "apiGroups": ["coordination.k8s.io"],
        "resources": ["leases"],
        "resourceNames": ["cloud-controller-manager"],
        "verbs": ["get", "update"],
    });
    object(
        Resource::ClusterRole,
        None,
        CLOUD_CONTROLLER_MANAGER,
        json!({ "rules": [
            rule("", &["events"], &["create", "patch", "update"]),
            rule("events.k8s.io", &["events"], &["create", "patch", "update"]),
            rule("", &["nodes"], &["get", "list", "watch", "update", "patch", "delete"]),
            rule("", &["nodes/status"], &["patch", "update"]),
            rule("", &["services"], &["get", "list", "watch", "patch", "update"]),
            rule("", &["services/status"], &["patch", "update"]),
            rule("coordination.k8s.io", &["leases"], &["create"]),
            own_lease,
            rule("authentication.k8s.io", &["tokenreviews"], &["create"]),
            rule("authorization.k8s.io", &["subjectaccessreviews"], &["create"]),
        ] }),
    )
}

fn cloud_controller_manager_binding() -> Desired {
    object(
        Resource::ClusterRoleBinding,
        None,
        CLOUD_CONTROLLER_MANAGER,
        json!({
            "roleRef": { "apiGroup": GROUP, "kind": "ClusterRole", "name": CLOUD_CONTROLLER_MANAGER },
            "subjects": cloud_controller_manager(),
        }),
    )
}

/// Kubernetes ships the role and binds it for its own components only.
fn cloud_controller_manager_reads_authentication() -> Desired {
    object(
        Resource::RoleBinding,
        SYSTEM_NAMESPACE,
        "pilothouse:cloud-controller-manager-authentication-reader",
        json!({
            "roleRef": { "apiGroup": GROUP, "kind": "Role", "name": "extension-apiserver-authentication-reader" },
            "subjects": cloud_controller_manager(),
        }),
    )
}

/// `--use-service-account-credentials`: an account for each controller, in this namespace alone, and tokens of upstream's own
/// (k8s.io/cloud-provider `app/controllermanager.go`). Others there may escalate roles; a cloud with more controllers brings a
/// role for them.
fn cloud_controller_manager_accounts() -> Desired {
    let own_tokens = json!({
        "apiGroups": [""],
        "resources": ["serviceaccounts/token"],
        "resourceNames": ["node-controller", "route-controller", "service-controller"],
        "verbs": ["create"],
    });
    object(
        Resource::Role,
        SYSTEM_NAMESPACE,
        CLOUD_CONTROLLER_MANAGER_ACCOUNTS,
        json!({ "rules": [rule("", &["serviceaccounts"], &["get", "create"]), own_tokens] }),
    )
}

fn cloud_controller_manager_accounts_binding() -> Desired {
    object(
        Resource::RoleBinding,
        SYSTEM_NAMESPACE,
        CLOUD_CONTROLLER_MANAGER_ACCOUNTS,
        json!({
            "roleRef": { "apiGroup": GROUP, "kind": "Role", "name": CLOUD_CONTROLLER_MANAGER_ACCOUNTS },
            "subjects": cloud_controller_manager(),
        }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_object_has_a_name_that_somebody_else_may_use() {
        for desired in desired() {
            assert!(desired.name.starts_with("pilothouse:"), "{}", desired.described());
        }
    }
}
