//! The keys under which kube-apiserver stores objects. No I/O.
//!
//! A key is `PREFIX/RESOURCE/[NAMESPACE/]NAME`. Custom resources have `GROUP/RESOURCE` instead of
//! `RESOURCE`, and only a group has a dot. The part after the prefix is called the path.

use std::fmt;

use base_names::DEFAULT_ETCD_PREFIX;

/// The one resource that is always encrypted.
pub const SECRETS: &str = "secrets";
/// Resources that are stored under another name (`SpecialDefaultResourcePrefixes` of kube-apiserver).
const RENAMED: [(&str, &str); 5] = [
    ("endpoints", "services/endpoints/"),
    ("ingresses", "ingress/"),
    ("nodes", "minions/"),
    ("replicationcontrollers", "controllers/"),
    ("services", "services/specs/"),
];
/// The paths that Kubernetes rewrites to show that a process is alive.
const HEARTBEATS: [&str; 3] = ["leases/", "masterleases/", "peerserverleases/"];
/// The path of an object that every cluster has. kube-apiserver creates it, and rejects its deletion.
const DEFAULT_NAMESPACE: &str = "namespaces/default";
/// The longest name of a CRD. It also limits the prefixes that are recognized in unknown data.
const MAX_NAME_LENGTH: usize = 253;

/// The keys of one Kubernetes cluster. `Display` prints the value of `--etcd-prefix`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeySpace {
    /// Starts and ends with a slash.
    prefix: String,
}

/// The resource to which a key belongs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resource {
    /// For example `nodes` or `widgets.example.com`. Tenants choose names, so it is escaped and shortened.
    pub name: String,
    /// The first key after all keys of the resource.
    pub end: Vec<u8>,
}

impl KeySpace {
    /// `prefix` is the value of `--etcd-prefix`. As in kube-apiserver, extra slashes have no effect.
    pub fn new(prefix: &str) -> Self {
        let segments = prefix.split('/').filter(|segment| !segment.is_empty());
        Self { prefix: segments.fold("/".to_owned(), |prefix, segment| prefix + segment + "/") }
    }

    /// Returns every key space that contains `key`, the shortest prefix first.
    pub fn candidates(key: &[u8]) -> Vec<Self> {
        let key = String::from_utf8_lossy(&key[..key.len().min(MAX_NAME_LENGTH)]);
        key.match_indices('/').map(|(index, _)| Self::new(&key[..index])).collect()
    }

    /// Returns the key space whose [`Self::default_namespace`] is `key`.
    pub(super) fn of_default_namespace(key: &[u8]) -> Option<Self> {
        let prefix = str::from_utf8(key).ok()?.strip_suffix(DEFAULT_NAMESPACE)?;
        (prefix.ends_with('/') && prefix.len() <= MAX_NAME_LENGTH).then(|| Self::new(prefix))
    }

    /// Returns the key for a path such as `secrets/shop/password`.
    pub fn key(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    /// Returns the path of `key`, or `None` if it has another prefix.
    pub fn path<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        key.strip_prefix(self.prefix.as_bytes())
    }

    /// Returns the first key after the key space.
    pub fn end(&self) -> Vec<u8> {
        end_of_directory(self.prefix.as_bytes())
    }

    /// Returns the key of the namespace `default`, which shows that a cluster uses this key space.
    pub fn default_namespace(&self) -> String {
        self.key(DEFAULT_NAMESPACE)
    }

    /// Returns the key of the `ServiceCIDR` that holds the API servers' Service subnets.
    pub fn default_service_cidr(&self) -> String {
        self.key("servicecidrs/kubernetes")
    }

    /// Returns the resource of `key`, or `None` if it is not the key of an object.
    pub fn resource(&self, key: &[u8]) -> Option<Resource> {
        let path = self.path(key)?;
        let renamed = RENAMED.iter().find(|(_, directory)| path.starts_with(directory.as_bytes()));
        let segments: Vec<&[u8]> = path.splitn(3, |byte| *byte == b'/').collect();

        // A directory is the part of the path that all keys of a resource share, with its slashes.
        let (name, directory_length) = match (renamed, segments.as_slice()) {
            (Some((name, directory)), _) => (name.as_bytes().to_vec(), directory.len()),
            (None, &[group, plural, _]) if group.contains(&b'.') => {
                ([plural, group].join(&b'.'), group.len() + plural.len() + 2)
            }
            (None, &[plural, _, ..]) => (plural.to_vec(), plural.len() + 1),
            (None, _) => return None,
        };

        let directory = &key[..self.prefix.len() + directory_length];
        Some(Resource { name: printable(&name), end: end_of_directory(directory) })
    }

    /// Returns `None` if `key` is that of an object in `namespace`, or of a cluster-scoped object if there is
    /// no namespace. Otherwise, returns the next key that can be one.
    pub fn skip_to_namespace(&self, key: &[u8], namespace: Option<&str>) -> Option<Vec<u8>> {
        let Some(Resource { end, .. }) = self.resource(key) else { return Some([key, &[0]].concat()) };

        // The end differs from the resource's directory only in its last byte.
        let (directory, rest) = key.split_at(end.len());
        let is_namespaced = rest.contains(&b'/');
        let Some(namespace) = namespace else { return is_namespaced.then_some(end) };

        let first = [directory, namespace.as_bytes(), b"/"].concat();
        if key.starts_with(&first) {
            return None;
        }
        Some(if is_namespaced && key < first.as_slice() { first } else { end })
    }

    /// Returns the key prefixes under which an entry of `apiServer.encryption.resources` may be stored.
    /// Each ends with a slash.
    pub fn directories(&self, listed: &str) -> Vec<String> {
        let mut directories = Vec::new();
        if let Some(plural) = built_in_name(listed) {
            directories.push(match RENAMED.iter().find(|(name, _)| *name == plural) {
                Some((_, directory)) => self.key(directory),
                None => self.key(&format!("{plural}/")),
            });
        }

        // A custom resource is stored under its group.
        if let Some((plural, group)) = listed.split_once('.') {
            directories.push(self.key(&format!("{group}/{plural}/")));
        }
        directories
    }

    /// Returns whether a change renews a Lease, or writes or deletes an Event. `version` counts the writes
    /// since the key was created.
    pub fn is_transient(&self, key: &[u8], version: i64) -> bool {
        let Some(path) = self.path(key) else { return false };
        let is_lease = HEARTBEATS.iter().any(|directory| path.starts_with(directory.as_bytes()));
        // A deletion has the version 0, and a creation the version 1.
        let is_update = version > 1;
        path.starts_with(b"events/") || (is_update && is_lease)
    }
}

impl Default for KeySpace {
    fn default() -> Self {
        Self::new(DEFAULT_ETCD_PREFIX)
    }
}

impl fmt::Display for KeySpace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "/{}", self.prefix.trim_matches('/').escape_debug())
    }
}

/// Returns whether the API servers encrypt `resource`, which is a [`Resource::name`]. `listed` is
/// `apiServer.encryption.resources`.
pub fn is_encrypted_resource(resource: &str, listed: &[String]) -> bool {
    resource == SECRETS || listed.iter().any(|it| it == resource || built_in_name(it) == Some(resource))
}

/// Returns the `RESOURCE` of `RESOURCE[.GROUP]`, which is how the keys of a built-in resource name it.
/// Returns `None` if the group cannot be a built-in one.
fn built_in_name(listed: &str) -> Option<&str> {
    let (plural, group) = listed.split_once('.').unwrap_or((listed, ""));
    (!group.contains('.') || group.ends_with(".k8s.io")).then_some(plural)
}

/// Returns the first key after all keys in `directory`. `0` is the byte that follows the slash.
fn end_of_directory(directory: &[u8]) -> Vec<u8> {
    [directory.trim_suffix(b"/"), b"0"].concat()
}

/// Escapes and shortens a name for a message.
pub fn printable(name: &[u8]) -> String {
    name.escape_ascii().take(MAX_NAME_LENGTH).map(char::from).collect()
}
