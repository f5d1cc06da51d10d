//! Roles and bindings that the components need and Kubernetes does not include. No I/O.

use pki_certificates::identities;
use serde_json::{Value, json};

use crate::{Desired, Resource};

pub(crate) const GROUP: &str = "rbac.authorization.k8s.io";
/// The namespace of upstream's own components.
const SYSTEM_NAMESPACE: Option<&str> = Some("kube-system");
/// Not `system:cloud-controller-manager`, which cloud providers' manifests use for a deployment
/// inside the hosted cluster.
const CLOUD_CONTROLLER_MANAGER: &str = "pilothouse:cloud-controller-manager";
const CLOUD_CONTROLLER_MANAGER_ACCOUNTS: &str = "pilothouse:cloud-controller-manager-accounts";

pub(crate) fn desired() -> Vec<Desired> {
    vec![
        binding_of_group(
            "pilothouse:kubelet-clients",
            identities::KUBELET_CLIENTS_GROUP,
            "system:kubelet-api-admin",
        ),
        cloud_controller_manager_role(),
        cloud_controller_manager_binding(),
        cloud_controller_manager_reads_authentication(),
        cloud_controller_manager_accounts(),
        cloud_controller_manager_accounts_binding(),
    ]
}

/// Grants cluster-admin to the admin kubeconfigs with this sequence number, and to no earlier ones.
pub(crate) fn administrators(number: u64) -> Desired {
    binding_of_group("pilothouse:cluster-admins", &identities::administrators_group(number), "cluster-admin")
}

/// Lets anyone read the issuer's discovery documents, or removes that permission.
pub(crate) fn issuer_discovery(anonymous: bool) -> Desired {
    let role = "system:service-account-issuer-discovery";
    let binding = binding_of_group("pilothouse:anonymous-issuer-discovery", "system:unauthenticated", role);
    Desired { exists: anonymous, ..binding }
}

pub(crate) fn object(
    resource: Resource,
    namespace: Option<&'static str>,
    name: &str,
    rest: Value,
) -> Desired {
    let mut metadata = json!({ "name": name, "labels": { "app.kubernetes.io/managed-by": "pilothouse" } });
    if let Some(namespace) = namespace {
        metadata["namespace"] = namespace.into();
    }
    let mut body =
        json!({ "apiVersion": resource.api_version(), "kind": resource.kind(), "metadata": metadata });
    if let (Some(body), Value::Object(rest)) = (body.as_object_mut(), rest) {
        body.extend(rest);
    }
    Desired { resource, namespace, name: name.to_owned(), body, exists: true, keep_edits: false }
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

pub(crate) fn rule(group: &str, resources: &[&str], verbs: &[&str]) -> Value {
    json!({ "apiGroups": [group], "resources": resources, "verbs": verbs })
}

fn cloud_controller_manager() -> Value {
    json!([{ "apiGroup": GROUP, "kind": "User", "name": identities::CLOUD_CONTROLLER_MANAGER_USER }])
}

/// The permissions of k8s.io/cloud-provider: its controllers (node, node lifecycle, service,
/// route), leader election and delegated authentication. A cloud that needs more, such as Secrets,
/// supplies its own role.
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

/// Kubernetes includes this role but binds it only for its own components.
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

/// The permissions for `--use-service-account-credentials` (k8s.io/cloud-provider
/// `app/controllermanager.go`). Tokens are limited to upstream's controllers, because other
/// accounts in this namespace can escalate privileges. A cloud with more controllers supplies its
/// own role.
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
    fn all_names_have_the_pilothouse_prefix() {
        for desired in desired() {
            assert!(desired.name.starts_with("pilothouse:"), "{}", desired.describe());
        }
    }
}
