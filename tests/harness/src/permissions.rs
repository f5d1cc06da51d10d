//! The exact RBAC permissions that each component needs in the management cluster.
//!
//! The chart suite compares the chart's Roles with this list, and tests without a chart build their
//! Roles from it. Remove a permission here when a component stops using it.

use base_names::{Component, ReleaseObjects};
use serde_json::{Value, json};

/// Objects are created by server-side apply (`create` and `patch`) and replaced by `update`.
const MANAGE: &[&str] = &["create", "get", "patch", "update"];
/// With `OwnerReferencesPermissionEnforcement`, changing an object's owner also needs `delete`.
const OWN: &[&str] = &["create", "delete", "get", "patch", "update"];

/// One rule of a Role, with sorted names and verbs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permission {
    /// The API group. Empty for the core group.
    pub group: String,
    /// The resource, or `resource/subresource`.
    pub resource: String,
    /// The object names. Empty means all objects.
    pub names: Vec<String>,
    /// The allowed verbs.
    pub verbs: Vec<String>,
}

impl Permission {
    fn new(group: &str, resource: &str, mut names: Vec<String>, verbs: &[&str]) -> Self {
        let mut verbs: Vec<String> = verbs.iter().map(|&verb| verb.to_owned()).collect();
        names.sort_unstable();
        verbs.sort_unstable();
        Self { group: group.to_owned(), resource: resource.to_owned(), names, verbs }
    }

    fn config_maps(names: Vec<String>, verbs: &[&str]) -> Self {
        Self::new("", "configmaps", names, verbs)
    }

    /// Converts the permission to an entry of a Role's `rules`.
    #[must_use]
    pub fn rule(&self) -> Value {
        let mut rule =
            json!({ "apiGroups": [self.group], "resources": [self.resource], "verbs": self.verbs });
        if !self.names.is_empty() {
            rule["resourceNames"] = json!(self.names);
        }
        rule
    }
}

/// All permissions of a component's Pods, sorted.
#[must_use]
pub fn permissions_of(component: Component, objects: &ReleaseObjects) -> Vec<Permission> {
    let mut permissions = match component {
        Component::CertificateAuthority => authority_permissions(objects),
        Component::ClusterBootstrap => vec![
            Permission::config_maps(vec![objects.trust(), objects.version_record()], &["get", "watch"]),
            api_service(objects),
        ],
        Component::EtcdBackup => {
            vec![trust(objects), Permission::config_maps(vec![objects.cluster_record()], &["get"])]
        }
        _ => vec![
            trust(objects),
            Permission::new("coordination.k8s.io", "leases", vec![objects.restart_lease(component)], MANAGE),
            Permission::new("", "events", Vec::new(), &["create"]),
        ],
    };

    if component == Component::KubeApiserver {
        permissions.push(Permission::config_maps(vec![objects.version_record()], MANAGE));
    }
    if matches!(
        component,
        Component::KubeControllerManager | Component::KubeScheduler | Component::CloudControllerManager
    ) {
        // A standby checks whether the leader's container has exited.
        permissions.push(Permission::new("", "pods", Vec::new(), &["get"]));
    }

    let settings_record: &[&str] = match component {
        Component::CertificateAuthority => OWN,
        Component::KubeApiserver | Component::ClusterBootstrap | Component::EtcdBackup => &["get", "update"],
        Component::Etcd | Component::KubeControllerManager | Component::CloudControllerManager => &["get"],
        _ => &[],
    };
    if !settings_record.is_empty() {
        permissions.push(Permission::config_maps(vec![objects.settings_record()], settings_record));
    }

    // Both order their shutdown in a pause.
    if matches!(component, Component::Etcd | Component::EtcdBackup) {
        permissions.push(Permission::new("", "pods", Vec::new(), &["list"]));
    }
    if component == Component::EtcdBackup {
        permissions
            .push(Permission::config_maps(vec![objects.pause_record(), objects.backup_check()], &["patch"]));
        permissions.push(Permission::new(
            "apps",
            "deployments",
            vec![objects.component(component)],
            &["get"],
        ));
    }

    let members: Vec<String> = (0..5).map(|ordinal| objects.etcd_member(ordinal)).collect();
    // Both replace outdated etcd Pods.
    if matches!(component, Component::Etcd | Component::CertificateAuthority) {
        permissions.push(Permission::new("", "pods", members.clone(), &["delete"]));
        let claims = members.iter().map(|member| format!("data-{member}")).collect();
        permissions.push(Permission::new("", "persistentvolumeclaims", claims, &["get", "delete", "patch"]));
    }
    if component == Component::Etcd {
        permissions.extend([
            Permission::config_maps(vec![objects.cluster_record()], MANAGE),
            Permission::new("apps", "statefulsets", vec![objects.component(component)], &["get", "watch"]),
            Permission::new("", "pods", members.clone(), &["get", "watch"]),
            Permission::new("batch", "jobs", Vec::new(), &["get"]),
            Permission::new("", "pods/eviction", members, &["create"]),
        ]);
    }

    permissions.sort_unstable();
    permissions
}

/// The permission that the certificate-authority also needs with `podMonitor.enabled`.
#[must_use]
pub fn metrics_client_permission(objects: &ReleaseObjects) -> Permission {
    Permission::new("", "secrets", vec![objects.metrics_client()], &[OWN, &["watch"]].concat())
}

/// The permission that a component also needs for one entry of `kubeconfigs`.
#[must_use]
pub fn kubeconfig_permission(component: Component, secret: String) -> Option<Permission> {
    let verbs = match component {
        Component::CertificateAuthority => OWN,
        Component::ClusterBootstrap => &["get"],
        _ => return None,
    };
    Some(Permission::new("", "secrets", vec![secret], &[verbs, &["watch"]].concat()))
}

fn authority_permissions(objects: &ReleaseObjects) -> Vec<Permission> {
    let authorities = ["cluster", "etcd", "etcd-peer", "front-proxy", "internal"]
        .map(|name| objects.authority_secret(name));
    let keys = ["service-account", "encryption"].map(|name| objects.shared_key_secret(name));
    // A watch on the cluster CA's Secret covers changes to all key Secrets.
    let watched = vec![objects.authority_secret("cluster"), objects.kubeconfig()];
    let secrets = [authorities.as_slice(), &keys, &[objects.kubeconfig()]].concat();
    let accounts = Vec::from(Component::ALL.map(|component| objects.component(component)));

    vec![
        Permission::new("", "secrets", secrets, OWN),
        Permission::new("", "secrets", watched, &["watch"]),
        Permission::config_maps(vec![objects.trust()], &[OWN, &["watch"]].concat()),
        Permission::config_maps(vec![objects.anchor(), objects.backup_check()], &["get"]),
        // Sets the owner references that decide whether the records survive an uninstall.
        Permission::config_maps(
            vec![objects.cluster_record(), objects.version_record()],
            &["get", "delete", "update"],
        ),
        // Callers' Pod names are not known in advance, and rotations query every Pod for its keys.
        Permission::new("", "pods", Vec::new(), &["get", "list"]),
        Permission::new("", "pods/eviction", Vec::new(), &["create"]),
        Permission::new("apps", "statefulsets", vec![objects.component(Component::Etcd)], &["get"]),
        // etcd's claims have the same owner as the keys.
        Permission::new("", "persistentvolumeclaims", Vec::new(), &["list"]),
        Permission::new("", "serviceaccounts", accounts, &["get"]),
        api_service(objects),
        // The addresses of new Pods are in EndpointSlices, which have random names.
        Permission::new("discovery.k8s.io", "endpointslices", Vec::new(), &["list", "watch"]),
    ]
}

fn trust(objects: &ReleaseObjects) -> Permission {
    Permission::config_maps(vec![objects.trust()], &["get", "watch"])
}

fn api_service(objects: &ReleaseObjects) -> Permission {
    let names = [Component::KubeApiserver, Component::Konnectivity].map(|exposed| objects.component(exposed));
    Permission::new("", "services", names.into(), &["get", "watch"])
}
