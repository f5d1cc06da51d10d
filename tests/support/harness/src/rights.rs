//! What the Pods of a release may do in the cluster that hosts them: each verb that their programs use, and no other. The chart's
//! Roles are compared with it (tests/chart-contract), and tests without a chart make their Roles of it.
//! Refuses spare rights: what a program stops doing goes here too.

use base_names::{Component, ReleaseObjects};
use serde_json::{Value, json};

/// Making an object is a server-side apply, which asks for `create` and `patch`; replacing it is an `update`.
const KEEP: &[&str] = &["create", "get", "patch", "update"];

/// One rule of a Role; names and verbs are sorted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Right {
    /// The API group; empty for the core one.
    pub group: String,
    /// The resource, a subresource after a slash.
    pub resource: String,
    /// The objects; none: all of them.
    pub names: Vec<String>,
    /// What may be done.
    pub verbs: Vec<String>,
}

impl Right {
    fn new(group: &str, resource: &str, mut names: Vec<String>, verbs: &[&str]) -> Self {
        let mut verbs: Vec<String> = verbs.iter().map(|&verb| verb.to_owned()).collect();
        names.sort_unstable();
        verbs.sort_unstable();
        Self { group: group.to_owned(), resource: resource.to_owned(), names, verbs }
    }

    fn of_maps(names: Vec<String>, verbs: &[&str]) -> Self {
        Self::new("", "configmaps", names, verbs)
    }

    /// As an entry of a Role's `rules`.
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

/// All rights of a component's Pods, sorted.
#[must_use]
pub fn rights_of(component: Component, objects: &ReleaseObjects) -> Vec<Right> {
    let mut rights = match component {
        Component::CertificateAuthority => of_the_authority(objects),
        Component::ClusterBootstrap => vec![trust(objects), api_service(objects)],
        _ => vec![
            trust(objects),
            Right::new("coordination.k8s.io", "leases", vec![objects.restart_lease(component)], KEEP),
            Right::new("", "events", Vec::new(), &["create"]),
        ],
    };
    if component == Component::KubeApiserver {
        rights.push(Right::of_maps(vec![objects.version_record()], KEEP));
    }
    if component == Component::Etcd {
        let members: Vec<String> = (0..5).map(|ordinal| objects.etcd_member(ordinal)).collect();
        rights.extend([
            Right::of_maps(vec![objects.cluster_record()], KEEP),
            Right::new("apps", "statefulsets", vec![objects.component(component)], &["get"]),
            Right::new("", "pods", members.clone(), &["get"]),
            Right::new("", "pods/eviction", members, &["create"]),
        ]);
    }
    rights.sort_unstable();
    rights
}

fn of_the_authority(objects: &ReleaseObjects) -> Vec<Right> {
    let authorities =
        ["cluster", "etcd", "etcd-peer", "front-proxy"].map(|name| objects.authority_secret(name));
    let keys = ["service-account", "encryption"].map(|name| objects.shared_key_secret(name));
    // The first of the keys stands for all of them.
    let watched = vec![objects.authority_secret("cluster"), objects.kubeconfig()];
    let secrets = [authorities.as_slice(), &keys, &[objects.kubeconfig()]].concat();
    let accounts = Vec::from(Component::ALL.map(|component| objects.component(component)));
    vec![
        Right::new("", "secrets", secrets, KEEP),
        Right::new("", "secrets", watched, &["watch"]),
        Right::of_maps(vec![objects.trust()], &[KEEP, &["watch"]].concat()),
        Right::of_maps(vec![objects.anchor()], &["get"]),
        // It makes them go with the release, or stay.
        Right::of_maps(vec![objects.cluster_record(), objects.version_record()], &["get", "update"]),
        // Callers are Pods, whose names nobody knows beforehand, and all Pods are asked for the keys that they have in use.
        Right::new("", "pods", Vec::new(), &["get", "list"]),
        Right::new("", "serviceaccounts", accounts, &["get"]),
        api_service(objects),
    ]
}

fn trust(objects: &ReleaseObjects) -> Right {
    Right::of_maps(vec![objects.trust()], &["get", "watch"])
}

fn api_service(objects: &ReleaseObjects) -> Right {
    Right::new("", "services", vec![objects.component(Component::KubeApiserver)], &["get", "watch"])
}
