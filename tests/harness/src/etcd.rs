//! Reads etcd directly, because an API server's cache could still show data that etcd has lost.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use base_names::Component;
use etcd_api::etcd_client_for_address;
use etcd_client::GetOptions;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams};
use net::tls::TlsFiles;
use serde_json::Value;

use crate::{Endpoint, Plane, Replica};

/// The maximum number of differences to report. One fault causes many.
const MAX_REPORTED: usize = 10;
/// Enough of a stored value to hold the name of its encryption key.
const PREFIX_BYTES: usize = 120;

/// Object names and their last modification revisions.
type Objects = BTreeMap<String, i64>;

/// A connection to one member, with the certificate of an API server.
pub struct EtcdMember {
    /// The name of the member's replica.
    pub name: String,
    /// The client.
    pub client: etcd_client::Client,
    _endpoint: Endpoint,
}

/// A copy of the certificate with which an API server connects to etcd.
pub struct EtcdCredentials(tempfile::TempDir);

impl EtcdCredentials {
    /// Copies the current files of a running API server.
    pub async fn copy(plane: &impl Plane) -> Result<Self, String> {
        let servers = plane.replicas(Component::KubeApiserver).await;
        let server = servers.iter().find(|server| server.child.is_some()).ok_or("no API server runs")?;
        let copy = Self(tempfile::tempdir().unwrap());

        // Only the supervisor uses these files, so no flag names them.
        let serving_ca = PathBuf::from(server.flag("client-ca-file")?);
        let runtime = serving_ca.ancestors().nth(2).ok_or("the trust bundles are in no runtime directory")?;
        let TlsFiles { authority, certificate, key } = copy.files();
        for (original, path) in [
            ("trust/etcd.crt", authority),
            ("certificates/apiserver-etcd-client/tls.crt", certificate),
            ("certificates/apiserver-etcd-client/tls.key", key),
        ] {
            base_fs::write_private(&path, &server.file_at(&runtime.join(original))?).unwrap();
        }
        Ok(copy)
    }

    /// Returns the paths of the copies.
    #[must_use]
    pub fn files(&self) -> TlsFiles {
        let [authority, certificate, key] =
            ["ca.crt", "tls.crt", "tls.key"].map(|name| self.0.path().join(name));
        TlsFiles { authority, certificate, key }
    }
}

impl EtcdMember {
    /// Connects to a running member.
    pub async fn connect(plane: &impl Plane, member: &Replica) -> Result<Self, String> {
        Self::connect_with(&EtcdCredentials::copy(plane).await?.files(), member).await
    }

    /// Like [`Self::connect`], with the given client certificate.
    pub async fn connect_with(files: &TlsFiles, member: &Replica) -> Result<Self, String> {
        let url = member.flag("advertise-client-urls")?;
        let (host, port) = url.trim_start_matches("https://").rsplit_once(':').expect("a URL with a port");
        let endpoint = member.address(port)?.reach()?;
        let client = etcd_client_for_address(host, endpoint.socket, files).await;
        let client = client.map_err(|error| format!("{}: {error}", member.name))?;
        Ok(Self { name: member.name.clone(), client, _endpoint: endpoint })
    }

    /// Connects to every member. Fails unless all are running.
    pub async fn all(plane: &impl Plane) -> Result<Vec<Self>, String> {
        let mut members = Vec::new();
        for replica in plane.replicas(Component::Etcd).await {
            members.push(Self::connect(plane, &replica).await?);
        }
        if members.is_empty() { Err("no member runs".to_owned()) } else { Ok(members) }
    }

    /// Reads the keys with a prefix. Revision 0 is the latest.
    pub async fn get(&mut self, prefix: &str, revision: i64) -> Result<Vec<etcd_client::KeyValue>, String> {
        let options = GetOptions::new().with_prefix().with_revision(revision);
        let response = self.client.get(prefix, Some(options)).await;
        Ok(response.map_err(|error| format!("{}: {error}", self.name))?.take_kvs())
    }
}

/// Transfers leadership to the member with this name.
pub(crate) async fn move_leader(plane: &impl Plane, name: &str) -> Result<(), String> {
    let mut members = EtcdMember::all(plane).await?;
    let target = members.iter_mut().find(|member| member.name == name).ok_or("no such member")?;
    let status = target.client.status().await.map_err(|error| format!("{name}: {error}"))?;
    let id = status.header().ok_or("the status has no header")?.member_id();
    for member in &mut members {
        // Only the leader accepts the request.
        if member.client.move_leader(id).await.is_ok() {
            return Ok(());
        }
    }
    Err(format!("no member transferred leadership to {name}"))
}

/// Returns the etcd key and the first bytes of the stored value of every object of a resource.
pub async fn stored_objects(plane: &impl Plane, resource: &str) -> Result<BTreeMap<String, String>, String> {
    let members = plane.replicas(Component::Etcd).await;
    let mut member = EtcdMember::connect(plane, members.first().ok_or("no member runs")?).await?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(PREFIX_BYTES)]).into_owned();
    let pairs = member.get(&format!("/registry/{resource}/"), 0).await?;
    Ok(pairs.iter().map(|pair| (text(pair.key()), text(pair.value()))).collect())
}

/// Checks that etcd holds at least `count` Secrets, and that all are encrypted with key number `key`.
pub async fn check_encrypted_with(plane: &impl Plane, key: u64, count: usize) -> Result<(), String> {
    let stored = stored_objects(plane, "secrets").await?;
    let prefix = format!("k8s:enc:secretbox:v1:key{key}:");
    match stored.iter().find(|(_, value)| !value.starts_with(&prefix)) {
        Some((name, _)) => Err(format!("{name} is not encrypted with key {key}")),
        None if stored.len() < count => Err(format!("etcd has {} of {count} Secrets", stored.len())),
        None => Ok(()),
    }
}

/// Checks that each running API server is configured with the key of every encrypted value in etcd. It
/// shares no code with the supervisors' decision.
pub(crate) async fn check_keys_are_present(plane: &impl Plane) -> Result<(), String> {
    let members = plane.replicas(Component::Etcd).await;
    let member = EtcdMember::connect(plane, members.first().ok_or("no member runs")?).await?;
    let everything = Some(GetOptions::new().with_prefix());
    let mut client = member.client.kv_client().max_decoding_message_size(usize::MAX);
    let mut pairs = client.get("/registry/", everything).await.map_err(|error| error.to_string())?.take_kvs();
    pairs.retain(|pair| pair.value().starts_with(b"k8s:enc:"));
    for server in plane.replicas(Component::KubeApiserver).await.iter().filter(|it| it.child.is_some()) {
        let file: Value = serde_json::from_slice(&server.file("encryption-provider-config")?)
            .map_err(|error| error.to_string())?;
        let mut prefixes: Vec<String> = Vec::new();
        for provider in file["resources"][0]["providers"].as_array().into_iter().flatten() {
            prefixes.extend(provider["kms"]["name"].as_str().map(|name| format!("k8s:enc:kms:v2:{name}:")));
            for key in provider["secretbox"]["keys"].as_array().into_iter().flatten() {
                prefixes.extend(key["name"].as_str().map(|name| format!("k8s:enc:secretbox:v1:{name}:")));
            }
        }
        let is_readable = |value: &[u8]| prefixes.iter().any(|prefix| value.starts_with(prefix.as_bytes()));
        if let Some(pair) = pairs.iter().find(|pair| !is_readable(pair.value())) {
            return Err(format!("{} lacks the key of {}", server.name, pair.key().escape_ascii()));
        }
    }
    Ok(())
}

/// Lists a namespace's ConfigMaps through the API, and compares them with a linearizable read from
/// each member at the list's revision. Also checks that the members have the same cluster ID, and
/// the same hash of all keys at that revision.
pub(crate) async fn check_members_agree(plane: &impl Plane, namespace: &str) -> Result<(), String> {
    let admin = plane.admin().await?;
    let maps = Api::<ConfigMap>::namespaced(admin.client, namespace);
    let list = maps.list(&ListParams::default()).await.map_err(|error| format!("the API: {error}"))?;
    let number = |text: Option<String>| text.and_then(|text| text.parse::<i64>().ok()).unwrap_or_default();
    let revision = number(list.metadata.resource_version);
    let shown: Objects = list
        .items
        .into_iter()
        .map(|map| (map.metadata.name.unwrap_or_default(), number(map.metadata.resource_version)))
        .collect();

    let prefix = format!("/registry/configmaps/{namespace}/");
    let name = |key: &[u8]| String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
    let mut hashes = BTreeSet::new();
    for mut member in EtcdMember::all(plane).await? {
        let pairs = member.get(&prefix, revision).await?;
        let found: Objects = pairs.iter().map(|pair| (name(pair.key()), pair.mod_revision())).collect();
        let reported = differences(&shown, &found);
        if !reported.is_empty() {
            return Err(format!("{} at revision {revision}: {}", member.name, reported.join("; ")));
        }

        let hash =
            member.client.hash_kv(revision).await.map_err(|error| format!("{}: {error}", member.name))?;
        let cluster = hash.header().map(etcd_client::ResponseHeader::cluster_id);
        hashes.insert(format!("cluster {cluster:x?}: {:x} since {}", hash.hash(), hash.compact_version()));
    }

    if hashes.len() == 1 {
        Ok(())
    } else {
        Err(format!("the members differ at revision {revision}: {hashes:?}"))
    }
}

fn differences(shown: &Objects, found: &Objects) -> Vec<String> {
    let mut reported: Vec<String> = shown
        .iter()
        .filter_map(|(name, revision)| match found.get(name) {
            None => Some(format!("{name} at revision {revision} is missing")),
            Some(other) if other != revision => {
                Some(format!("{name} has revision {other} in etcd and {revision} in the API"))
            }
            Some(_) => None,
        })
        .collect();
    let hidden = found.keys().filter(|name| !shown.contains_key(*name));
    reported.extend(hidden.map(|name| format!("the API does not show {name}")));
    reported.truncate(MAX_REPORTED);
    reported
}

#[cfg(test)]
mod tests {
    use super::*;

    fn objects(pairs: &[(&str, i64)]) -> Objects {
        pairs.iter().map(|(name, revision)| ((*name).to_owned(), *revision)).collect()
    }

    #[test]
    fn reports_missing_outdated_and_hidden_objects() {
        let shown = objects(&[("a", 5), ("b", 6), ("c", 7)]);
        assert_eq!(differences(&shown, &shown), [""; 0]);
        assert_eq!(
            differences(&shown, &objects(&[("a", 5), ("b", 4), ("d", 8)])),
            [
                "b has revision 4 in etcd and 6 in the API",
                "c at revision 7 is missing",
                "the API does not show d"
            ]
        );
    }
}
