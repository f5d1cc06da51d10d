//! Roles and bindings that the components need and Kubernetes does not include. No I/O.

use base_names::bindings::ADMINISTRATORS;
use pki_certificates::identities;
use serde_json::{Value, json};

use super::{binding, grant, rule, subject};
use crate::reconcile::desired::{Desired, KUBE_SYSTEM};

/// Not `system:cloud-controller-manager`, which cloud providers' manifests use for a deployment
/// inside the hosted cluster.
const CLOUD_CONTROLLER_MANAGER: &str = "pilothouse:cloud-controller-manager";
const CLOUD_CONTROLLER_MANAGER_ACCOUNTS: &str = "pilothouse:cloud-controller-manager-accounts";

pub(crate) fn desired(cloud_accounts: &[String]) -> Vec<Desired> {
    let group = identities::KUBELET_CLIENTS_GROUP;
    let mut list = vec![binding_of_group("pilothouse:kubelet-clients", group, "system:kubelet-api-admin")];
    list.extend(own_metrics());

    let user = [subject("User", identities::CLOUD_CONTROLLER_MANAGER_USER)];
    // Kubernetes has roles for the accounts of its own controllers, but not for those of providers.
    let accounts = cloud_accounts.iter().map(|name| subject("ServiceAccount", name));
    let subjects: Vec<_> = user.iter().cloned().chain(accounts).collect();
    list.extend(grant(None, CLOUD_CONTROLLER_MANAGER, &cloud_provider_rules(), &subjects));

    // Kubernetes includes this role but binds it only for its own components.
    let role = "extension-apiserver-authentication-reader";
    list.push(binding(KUBE_SYSTEM, "pilothouse:cloud-controller-manager-authentication-reader", role, &user));
    list.extend(grant(KUBE_SYSTEM, CLOUD_CONTROLLER_MANAGER_ACCOUNTS, &account_rules(cloud_accounts), &user));
    list
}

/// Lets each controller's supervisor read the size of its child's heap.
fn own_metrics() -> [Desired; 2] {
    let users = [
        identities::CONTROLLER_MANAGER_USER,
        identities::SCHEDULER_USER,
        identities::CLOUD_CONTROLLER_MANAGER_USER,
    ];
    let read = json!({ "nonResourceURLs": ["/metrics"], "verbs": ["get"] });
    grant(None, "pilothouse:controller-metrics", &[read], &users.map(|name| subject("User", name)))
}

/// Grants cluster-admin to the admin kubeconfigs with this sequence number, and to no earlier ones.
pub(crate) fn administrators(number: u64) -> Desired {
    binding_of_group(ADMINISTRATORS, &identities::administrators_group(number), "cluster-admin")
}

/// Lets anyone read the issuer's discovery documents, or removes that permission.
pub(crate) fn issuer_discovery(anonymous: bool) -> Desired {
    let role = "system:service-account-issuer-discovery";
    let binding = binding_of_group("pilothouse:anonymous-issuer-discovery", "system:unauthenticated", role);
    Desired { exists: anonymous, ..binding }
}

fn binding_of_group(name: &str, group: &str, role: &str) -> Desired {
    binding(None, name, role, &[subject("Group", group)])
}

/// The permissions of k8s.io/cloud-provider: its controllers (node, node lifecycle, service,
/// route), leader election and delegated authentication. A cloud that needs more, such as Secrets,
/// supplies its own role.
fn cloud_provider_rules() -> Vec<Value> {
    let own_lease = json!({
        "apiGroups": ["coordination.k8s.io"],
        "resources": ["leases"],
        "resourceNames": ["cloud-controller-manager"],
        "verbs": ["get", "update"],
    });
    vec![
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
    ]
}

/// The permissions for `--use-service-account-credentials` (k8s.io/cloud-provider
/// `app/controllermanager.go`). Tokens are limited to upstream's controllers and `cloud_accounts`,
/// because other accounts in this namespace can escalate privileges.
fn account_rules(cloud_accounts: &[String]) -> Vec<Value> {
    let mut names = vec!["node-controller", "route-controller", "service-controller"];
    names.extend(cloud_accounts.iter().map(String::as_str));
    let own_tokens = json!({
        "apiGroups": [""],
        "resources": ["serviceaccounts/token"],
        "resourceNames": names,
        "verbs": ["create"],
    });
    vec![rule("", &["serviceaccounts"], &["get", "create"]), own_tokens]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise cluster-bootstrap has to write, which a webhook in the restored data can block.
    #[test]
    fn a_restore_writes_the_desired_admin_binding() {
        let group = identities::administrators_group(2);
        let keys = etcd_planner::stored::KeySpace::default();
        let mut update = etcd_planner::recovery::CredentialUpdate::new(keys, Some(group), false);
        let built_in = b"/registry/clusterrolebindings/cluster-admin";
        update.observe(built_in, b"");
        assert!(update.keeps(built_in));
        let mut written: Value = serde_json::from_str(&update.admin_binding(0).unwrap().1).unwrap();
        written["metadata"].as_object_mut().unwrap().retain(|key, _| key != "uid" && key != "managedFields");
        assert_eq!(written, administrators(2).body);
    }

    #[test]
    fn all_names_have_the_pilothouse_prefix() {
        for desired in desired(&[]) {
            assert!(desired.name.starts_with("pilothouse:"), "{}", desired.describe());
        }
    }
}
