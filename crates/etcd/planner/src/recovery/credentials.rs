//! Decides which restored objects could give access to a revoked or retired credential
//! (`docs/design/keys.md#restored-credentials`).
//!
//! Objects are selected by their key, because their values may be encrypted.

use base_names::bindings::{ADMINISTRATORS, CLIENT_PREFIX, FIELD_MANAGER};
use prost::Message;
use serde::Deserialize;
use serde_json::json;

use crate::stored::{KeySpace, StoredValue};

const CLUSTER_BINDINGS: &str = "clusterrolebindings/";
const BINDINGS: &str = "rolebindings/";
/// The client CAs of aggregated API servers. kube-apiserver creates this ConfigMap if it is missing, but
/// removes no CA from it before that CA expires.
const CLIENT_AUTHORITIES: &str = "configmaps/kube-system/extension-apiserver-authentication";
const RBAC: &str = "rbac.authorization.k8s.io";
const ADMIN_ROLE: &str = "cluster-admin";

/// Compares restored objects with the credentials that are valid now.
#[derive(Debug)]
pub struct CredentialUpdate {
    keys: KeySpace,
    admin_group: Option<String>,
    /// Whether a CA was rotated. The restored [`CLIENT_AUTHORITIES`] may then trust a retired one.
    has_rotated_authorities: bool,
    /// Whether any `ClusterRoleBinding` was seen, which shows that an API server has used the data.
    has_bindings: bool,
    /// Whether the restored admin binding already names `admin_group`, and no other subject.
    is_admin_bound: bool,
}

impl CredentialUpdate {
    /// Returns the prefixes of all keys that [`Self::observe`] has to see.
    pub fn prefixes(&self) -> [String; 3] {
        [CLUSTER_BINDINGS, BINDINGS, CLIENT_AUTHORITIES].map(|path| self.keys.key(path))
    }

    /// `admin_group` is the group of the current admin kubeconfigs, if a certificate authority issues any.
    pub fn new(keys: KeySpace, admin_group: Option<String>, has_rotated_authorities: bool) -> Self {
        Self { keys, admin_group, has_rotated_authorities, has_bindings: false, is_admin_bound: false }
    }

    /// Notes what one stored object shows about the admin binding.
    pub fn observe(&mut self, key: &[u8], value: &[u8]) {
        let Some(path) = self.keys.path(key).map(String::from_utf8_lossy) else { return };

        let cluster_binding = path.strip_prefix(CLUSTER_BINDINGS);
        self.has_bindings |= cluster_binding.is_some();
        if cluster_binding == Some(ADMINISTRATORS) {
            self.is_admin_bound = self.admin_group.as_deref().is_some_and(|group| binds_only(value, group));
        }
    }

    /// Returns `false` if the object at `key` must be deleted.
    pub fn keeps(&self, key: &[u8]) -> bool {
        let Some(path) = self.keys.path(key).map(String::from_utf8_lossy) else { return true };
        match binding_name(&path) {
            // The bindings of scoped kubeconfigs may name revoked users, so all of them are deleted.
            // cluster-bootstrap knows the current users, and binds them again.
            Some(name) => !name.starts_with(CLIENT_PREFIX),
            None => !(self.has_rotated_authorities && path == CLIENT_AUTHORITIES),
        }
    }

    /// Returns the key and the value to write after all objects were seen. Returns `None` if the admin
    /// binding is correct, or if no API server has used the data. `unique` becomes part of the UID.
    pub fn admin_binding(&self, unique: u32) -> Option<(String, String)> {
        if !self.has_bindings || self.is_admin_bound {
            return None;
        }

        // Without a certificate authority that issues admin kubeconfigs, there is no group to bind.
        let group = self.admin_group.as_deref()?;
        Some((self.keys.key(CLUSTER_BINDINGS) + ADMINISTRATORS, binding(group, unique).to_string()))
    }
}

/// The name of the `ClusterRoleBinding` or `RoleBinding` at `path`. `None` for any other object.
fn binding_name(path: &str) -> Option<&str> {
    if let Some(name) = path.strip_prefix(CLUSTER_BINDINGS) {
        return Some(name);
    }
    let (_namespace, name) = path.strip_prefix(BINDINGS)?.split_once('/')?;
    Some(name)
}

/// The binding as cluster-bootstrap would apply it. kube-apiserver reads unencrypted JSON for every
/// resource, and treats an object without a UID as absent in a patch.
fn binding(group: &str, unique: u32) -> serde_json::Value {
    let version = format!("{RBAC}/v1");
    json!({
        "apiVersion": version,
        "kind": "ClusterRoleBinding",
        "metadata": {
            "name": ADMINISTRATORS,
            "uid": format!("{unique:08x}-0000-4000-8000-000000000000"),
            "labels": {"app.kubernetes.io/managed-by": "pilothouse"},
            // Without an owner of these fields, the next revocation would count as a tenant's edit.
            "managedFields": [{
                "manager": FIELD_MANAGER,
                "operation": "Apply",
                "apiVersion": version,
                "fieldsType": "FieldsV1",
                "fieldsV1": {"f:roleRef": {}, "f:subjects": {}},
            }],
        },
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": ADMIN_ROLE},
        "subjects": [{"apiGroup": RBAC, "kind": "Group", "name": group}],
    })
}

/// Whether a stored binding is known to grant the admin role to `group` and to no other subject.
fn binds_only(stored: &[u8], group: &str) -> bool {
    StoredValue::parse(stored).decode::<Binding>().is_some_and(|binding| {
        binding.role_ref.name == ADMIN_ROLE
            && matches!(&binding.subjects[..], [subject] if subject.kind == "Group" && subject.name == group)
    })
}

/// A `ClusterRoleBinding`. The tags are from k8s.io/api, `rbac/v1/generated.proto`.
#[derive(Message, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Binding {
    #[prost(message, repeated, tag = "2")]
    subjects: Vec<Subject>,
    #[prost(message, required, tag = "3")]
    role_ref: RoleRef,
}

#[derive(Message, Deserialize)]
struct Subject {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "3")]
    name: String,
}

#[derive(Message, Deserialize)]
struct RoleRef {
    #[prost(string, tag = "3")]
    name: String,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    type Data = BTreeMap<String, Vec<u8>>;

    fn updated(mut data: Data, has_rotated: bool, unique: u32) -> Data {
        let mut update =
            CredentialUpdate::new(KeySpace::new("/shop"), Some("current".to_owned()), has_rotated);
        for (key, value) in &data {
            update.observe(key.as_bytes(), value);
        }
        data.retain(|key, _| update.keeps(key.as_bytes()));
        data.extend(update.admin_binding(unique).map(|(key, value)| (key, value.into_bytes())));
        data
    }

    fn protobuf(groups: &[String], role: &str) -> Vec<u8> {
        let field = |number: u8, value: &[u8]| [&[(number << 3) | 2, value.len() as u8][..], value].concat();
        let mut object = field(1, b"metadata");
        for group in groups {
            object.extend(field(2, &[field(1, b"Group"), field(3, group.as_bytes())].concat()));
        }
        object.extend(field(3, &field(3, role.as_bytes())));
        [b"k8s\0".to_vec(), field(1, b"type"), field(2, &object)].concat()
    }

    #[test]
    fn data_without_bindings_is_unchanged() {
        let data = Data::from([("key".to_owned(), Vec::new())]);
        assert_eq!(updated(data.clone(), true, 1), data);
    }

    proptest! {
        #[test]
        fn only_current_credentials_keep_access_and_a_second_update_changes_nothing(
            groups in proptest::collection::vec("current|revoked", 0..3),
            role in "cluster-admin|view",
            form in 0..4_usize,
            has_rotated in any::<bool>(),
        ) {
            let admin = format!("/shop/{CLUSTER_BINDINGS}{ADMINISTRATORS}");
            let others = [
                (format!("/shop/{CLUSTER_BINDINGS}tenant"), true),
                (format!("/shop/{CLUSTER_BINDINGS}{CLIENT_PREFIX}ci:view"), false),
                (format!("/shop/{BINDINGS}shop/{CLIENT_PREFIX}ci:edit"), false),
                (format!("/shop/{BINDINGS}shop/{ADMINISTRATORS}"), true),
                (format!("/shop/{CLIENT_AUTHORITIES}-copy"), true),
                (format!("/shop/{CLIENT_AUTHORITIES}"), !has_rotated),
            ];
            let as_json = |group: &str| binding(group, 1).to_string().into_bytes();
            // In the fourth form, the binding is missing.
            let forms = [protobuf(&groups, &role), b"k8s:enc:kms:v2:".to_vec(), as_json("revoked")];
            let mut data: Data = others.iter().map(|(key, _)| (key.clone(), Vec::new())).collect();
            data.extend(forms.get(form).map(|value| (admin.clone(), value.clone())));

            let after = updated(data, has_rotated, 1);
            let was_correct = form == 0 && groups == ["current"] && role == ADMIN_ROLE;
            let expected = if was_correct { forms[0].clone() } else { as_json("current") };
            prop_assert_eq!(&after[&admin], &expected);
            for (key, is_kept) in others {
                prop_assert_eq!(after.contains_key(&key), is_kept);
            }
            prop_assert_eq!(updated(after.clone(), has_rotated, 2), after);
        }
    }
}
