//! Compares the API with each etcd member, because an API server's cache could still show data
//! that etcd has lost.

use std::collections::BTreeMap;
use std::path::Path;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams};
use net::tls::etcd_client;

use crate::client;
use crate::explorer::members::credentials;

/// The maximum number of differences to report. One fault causes many.
const MAX_REPORTED: usize = 10;

/// Object names and their last modification revisions.
type Objects = BTreeMap<String, i64>;

/// Lists a namespace's ConfigMaps through the API, and compares them with a linearizable read from
/// each member at the list's revision. Returns the number of objects.
///
/// # Errors
/// Describes the differences or the failed read.
pub(crate) async fn same_in_etcd(
    kubeconfig: &Path,
    namespace: &str,
    state: &Path,
    members: &BTreeMap<String, String>,
) -> Result<usize, String> {
    let api: Api<ConfigMap> = Api::namespaced(client(kubeconfig).await, namespace);
    let list = api.list(&ListParams::default()).await.map_err(|error| format!("the API: {error}"))?;
    let number = |text: Option<String>| text.and_then(|text| text.parse::<i64>().ok()).unwrap_or_default();
    let revision = number(list.metadata.resource_version);
    let shown: Objects = list
        .items
        .into_iter()
        .map(|object| (object.metadata.name.unwrap_or_default(), number(object.metadata.resource_version)))
        .collect();
    for (member, url) in members {
        let found = in_etcd(state, member, url, namespace, revision)
            .await
            .map_err(|error| format!("{member} at revision {revision}: {error}"))?;
        let reported = differences(&shown, &found);
        if !reported.is_empty() {
            return Err(format!("{member} at revision {revision}: {}", reported.join("; ")));
        }
    }
    Ok(shown.len())
}

async fn in_etcd(
    state: &Path,
    member: &str,
    url: &str,
    namespace: &str,
    revision: i64,
) -> Result<Objects, String> {
    let client = etcd_client(&[url.to_owned()], &credentials(state, member)).await;
    let mut client = client.map_err(|error| error.to_string())?;
    let prefix = format!("/registry/configmaps/{namespace}/");
    let options = etcd_client::GetOptions::new().with_prefix().with_keys_only().with_revision(revision);
    let answer = client.get(prefix.as_str(), Some(options)).await.map_err(|error| error.to_string())?;
    let name = |key: &[u8]| String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
    Ok(answer.kvs().iter().map(|pair| (name(pair.key()), pair.mod_revision())).collect())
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
