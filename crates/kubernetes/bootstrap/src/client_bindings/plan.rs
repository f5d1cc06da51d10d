//! Decides which bindings of scoped kubeconfigs to write and to delete. No I/O.

use std::collections::BTreeMap;

use base_names::bindings::CLIENT_PREFIX;
use pki_certificates::identities::{client_user, is_client_user};
use serde_json::{Value, json};
use supervisor_runtime::config::values::Grant;

use crate::bounded::object_path;
use crate::rbac::{binding, subject};

/// Marks a binding, and holds the name of its kubeconfig.
pub(super) const LABEL: &str = "pilothouse.io/kubeconfig";
/// The most bindings that one round deletes, because a tenant can label any number of them. Later
/// rounds delete the rest.
const MAX_DELETIONS: usize = 100;

/// The UID of each client's Secret, or `None` if it does not exist. An unread Secret has no entry.
pub(super) type Secrets = BTreeMap<String, Option<String>>;

/// The changes that are needed. Deletions come first.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// API paths.
    pub(super) delete: Vec<String>,
    /// Bindings by their API path.
    pub(super) apply: BTreeMap<String, Value>,
    /// Bindings whose Secret has not been read. They stay, so that an outage revokes nothing.
    unknown: Vec<String>,
    /// Whether a binding that must change has a scoped kubeconfig as its subject.
    revokes: bool,
}

impl Plan {
    /// Returns the plan for a cluster without bindings.
    pub(super) fn new(clients: &BTreeMap<String, Vec<Grant>>, secrets: &Secrets) -> Self {
        let mut plan = Self::default();
        for (client, grants) in clients {
            for Grant { cluster_role, namespace } in grants {
                let name = format!("{CLIENT_PREFIX}{client}:{cluster_role}");
                let mut body = binding(None, &name, cluster_role, &[]).body;
                body["metadata"]["labels"][LABEL] = json!(client);
                if let Some(namespace) = namespace {
                    body["kind"] = json!("RoleBinding");
                    body["metadata"]["namespace"] = json!(namespace);
                }

                match secrets.get(client) {
                    Some(Some(uid)) => {
                        body["subjects"] = json!([subject("User", &client_user(client, uid))]);
                        plan.apply.insert(path(&body), body);
                    }
                    // The Secret does not exist, so `observe` deletes an existing binding.
                    Some(None) => {}
                    // The Secret has not been read.
                    None => plan.unknown.push(path(&body)),
                }
            }
        }
        plan
    }

    /// Takes account of an existing binding that has [`LABEL`].
    pub(super) fn observe(&mut self, live: &Value) {
        let path = path(live);
        let mut subjects = live["subjects"].as_array().into_iter().flatten();
        let has_client = subjects.any(|subject| subject["name"].as_str().is_some_and(is_client_user));

        // The role of a binding is immutable, so a binding with another role must be deleted first.
        let desired = self.apply.get(&path).filter(|desired| desired["roleRef"] == live["roleRef"]);
        match desired {
            // The binding is correct, and needs no write.
            Some(desired) if desired["subjects"] == live["subjects"] => drop(self.apply.remove(&path)),
            // The planned write replaces the subjects.
            Some(_) => self.revokes |= has_client,
            None if self.unknown.contains(&path) => {}
            None => {
                self.revokes |= has_client;
                if self.delete.len() < MAX_DELETIONS {
                    self.delete.push(path);
                }
            }
        }
    }

    /// Returns whether a revoked kubeconfig still has a role.
    pub(super) fn revokes(&self) -> bool {
        self.revokes
    }

    /// Returns the path of the first binding that must change.
    pub(super) fn first_change(&self) -> Option<&String> {
        self.delete.iter().chain(self.apply.keys()).next()
    }
}

fn path(binding: &Value) -> String {
    let namespace = binding["metadata"]["namespace"].as_str().unwrap_or_default();
    let name = binding["metadata"]["name"].as_str().unwrap_or_default();
    let plural = if namespace.is_empty() { "clusterrolebindings" } else { "rolebindings" };
    object_path("rbac.authorization.k8s.io/v1", plural, namespace, name)
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::option;
    use proptest::prelude::*;

    use super::*;

    fn inputs() -> impl Strategy<Value = (BTreeMap<String, Vec<Grant>>, Secrets)> {
        let grant =
            ("[rs]", option::of("n")).prop_map(|(cluster_role, namespace)| Grant { cluster_role, namespace });
        (btree_map("[a-c]", vec(grant, 0..3), 0..4), btree_map("[a-c]", option::of("[12]"), 0..4))
    }

    #[test]
    fn a_labeled_binding_of_a_tenant_is_no_revocation() {
        for (user, revokes) in [("alice", false), (&client_user("ci", "1"), true)] {
            let mut plan = Plan::default();
            plan.observe(&json!({"metadata": {"name": "a"}, "subjects": [subject("User", user)]}));
            assert_eq!((plan.delete.len(), plan.revokes()), (1, revokes));
        }
    }

    proptest! {
        #[test]
        fn one_round_leaves_only_current_grants_and_an_unread_secret_revokes_nothing(
            before in inputs(), (clients, secrets) in inputs(),
        ) {
            let old = Plan::new(&before.0, &before.1).apply;
            let planned = |cluster: &BTreeMap<String, Value>| {
                let mut plan = Plan::new(&clients, &secrets);
                for live in cluster.values() {
                    plan.observe(live);
                }
                plan
            };

            let (plan, mut cluster) = (planned(&old), old.clone());
            cluster.retain(|path, _| !plan.delete.contains(path));
            cluster.extend(plan.apply);

            prop_assert!(planned(&cluster).first_change().is_none());
            for (path, live) in old.iter().chain(&cluster) {
                let client = live["metadata"]["labels"][LABEL].as_str().unwrap();
                let is_granted = clients.get(client).into_iter().flatten().any(|it| {
                    live["roleRef"]["name"] == it.cluster_role && live["metadata"]["namespace"] == json!(it.namespace)
                });
                let is_current = secrets.get(client).is_none_or(|uid| {
                    uid.as_ref().is_some_and(|uid| live["subjects"][0]["name"] == client_user(client, uid))
                });
                prop_assert_eq!(cluster.get(path) == Some(live), is_granted && is_current);
            }
        }
    }
}
