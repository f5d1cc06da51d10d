//! Gives etcd's StatefulSet another claim template, which Kubernetes cannot change. The Pods keep running.
//!
//! If this process is killed while the StatefulSet is missing, Helm, Argo CD or Flux creates it.

use std::time::Duration;

use base_names::objects::claim_of;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use kube::core::NamespaceResourceScope;
use net::management_api::{
    ManagementApi, ManagementError, create_only, delete_pod, delete_unchanged, delete_without_dependents,
    find, merge_patch,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::fit::{CLASS_CHANGED, CONSENT_ENTRY, EARLIER_CLASSES, HAS_CONSENT, Storage, manager_of};

/// The chart's largest etcd cluster.
const MAX_MEMBERS: u8 = 5;
/// The key of [`Request::manifest`].
const MANIFEST_KEY: &str = "statefulset.json";
/// The garbage collector needs a moment to release the Pods.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What the values ask for.
#[derive(Debug)]
pub struct Request {
    /// The name of the StatefulSet.
    pub stateful_set: String,
    /// `etcd.storage`.
    pub storage: Storage,
    /// The entry of `acceptedChanges` that allows new volumes.
    pub consent_entry: String,
    /// Whether the values have that entry.
    pub has_consent: bool,
    /// A ConfigMap with the whole new StatefulSet. Without it, only the claim template changes.
    pub manifest: Option<String>,
}

/// The StatefulSet does not have the new claim template.
#[derive(Debug, thiserror::Error)]
pub enum ReplaceError {
    /// A request has failed.
    #[error(transparent)]
    Management(#[from] ManagementError),
    /// The StatefulSet has no claim template, so it is not the chart's.
    #[error(
        "StatefulSet {0} has no claim template; delete it with --cascade=orphan, and apply the values again"
    )]
    NoTemplate(String),
    /// The manifest is missing or damaged.
    #[error("ConfigMap {0} has no StatefulSet; sync again, and then delete this Job so that it runs again")]
    NoManifest(String),
    /// The new StatefulSet could not be created, so the old one is back.
    #[error("StatefulSet {0} keeps its old values; correct the following cause, and apply the values again")]
    NotCreated(String, #[source] ManagementError),
}

/// A StatefulSet with every field, also those of newer Kubernetes versions.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WholeSet {
    api_version: String,
    kind: String,
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: Value,
}

impl k8s_openapi::Resource for WholeSet {
    const API_VERSION: &'static str = StatefulSet::API_VERSION;
    const GROUP: &'static str = StatefulSet::GROUP;
    const KIND: &'static str = StatefulSet::KIND;
    const VERSION: &'static str = StatefulSet::VERSION;
    const URL_PATH_SEGMENT: &'static str = StatefulSet::URL_PATH_SEGMENT;
    type Scope = NamespaceResourceScope;
}

impl k8s_openapi::Metadata for WholeSet {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl WholeSet {
    fn storage(&self) -> Option<Storage> {
        Storage::of(&PersistentVolumeClaim::deserialize(self.spec.pointer("/volumeClaimTemplates/0")?).ok()?)
    }

    /// Returns the object that creates this one again.
    fn copy(&self) -> Self {
        let ObjectMeta { name, labels, annotations, owner_references, .. } = self.metadata.clone();
        Self {
            metadata: ObjectMeta { name, labels, annotations, owner_references, ..ObjectMeta::default() },
            ..self.clone()
        }
    }

    /// Returns this object with the spec of `manifest`. The labels and annotations that a tool has added stay.
    pub(crate) fn updated_to(&self, manifest: Self) -> Self {
        let mut new = self.clone();
        new.labels_mut().extend(manifest.metadata.labels.unwrap_or_default());
        new.annotations_mut().extend(manifest.metadata.annotations.unwrap_or_default());
        Self { spec: manifest.spec, ..new }
    }

    /// Returns a copy with the storage and the consent of `request`. `old` is the storage until now.
    pub(crate) fn with_storage(&self, old: &Storage, request: &Request) -> Self {
        let mut new = self.copy();
        let claim = &mut new.spec["volumeClaimTemplates"][0]["spec"];
        claim["resources"]["requests"]["storage"] = json!(request.storage.size);
        claim["storageClassName"] = json!(request.storage.class);

        let annotations = new.annotations_mut();
        if old.class != request.storage.class {
            let recorded = annotations.get(EARLIER_CLASSES).and_then(|list| serde_json::from_str(list).ok());
            let mut earlier: Vec<Option<String>> = recorded.unwrap_or_default();
            // A return to an earlier class undoes a change. The volumes that have moved stay where they are.
            let returns_to = earlier.iter().position(|class| *class == request.storage.class);
            match returns_to {
                Some(position) => earlier.truncate(position),
                None => earlier.push(old.class.clone()),
            }
            annotations.insert(EARLIER_CLASSES.to_owned(), json!(earlier).to_string());
            annotations.insert(CLASS_CHANGED.to_owned(), returns_to.is_none().to_string());
        }

        // A consent for the old storage must not apply to the new one until the tool has applied its own object.
        annotations.insert(CONSENT_ENTRY.to_owned(), request.consent_entry.clone());
        annotations.insert(HAS_CONSENT.to_owned(), request.has_consent.to_string());
        new
    }
}

/// Replaces the StatefulSet if its claim template differs from `request`. A second call finishes an
/// interrupted one.
pub async fn replace_template(api: &ManagementApi, request: &Request) -> Result<(), ReplaceError> {
    let name = &request.stateful_set;
    let Some(old) = find::<WholeSet>(api, name).await? else {
        return Ok(Box::pin(delete_unbound_claims(api, request)).await?);
    };
    let old_storage = old.storage().ok_or_else(|| ReplaceError::NoTemplate(name.clone()))?;
    if old_storage.equals(&request.storage) && old.metadata.deletion_timestamp.is_none() {
        tracing::info!(stateful_set = name, "the claim template is up to date");
        return Ok(());
    }

    let updated = match &request.manifest {
        Some(config_map) => old.updated_to(Box::pin(read_manifest(api, config_map)).await?),
        None => old.clone(),
    };

    delete_without_dependents(api, &old).await?;
    // From here on, a failed read must not end this process, or the StatefulSet would stay deleted.
    while !is_gone(api, &old).await {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    // Without the StatefulSet, nothing makes these claims again from the old template. An error must not
    // keep the StatefulSet from coming back.
    let cleaned = Box::pin(delete_unbound_claims(api, request)).await;
    Box::pin(put_in_place(api, &old, &updated.with_storage(&old_storage, request))).await?;

    tracing::info!(stateful_set = name, size = request.storage.size, "replaced the claim template");
    Ok(cleaned?)
}

async fn is_gone(api: &ManagementApi, old: &WholeSet) -> bool {
    let found = find::<WholeSet>(api, &old.name_any()).await;
    found.is_ok_and(|found| found.is_none_or(|set| set.uid() != old.uid()))
}

async fn is_known_to_exist(api: &ManagementApi, name: &str) -> bool {
    matches!(find::<WholeSet>(api, name).await, Ok(Some(_)))
}

async fn read_manifest(api: &ManagementApi, name: &str) -> Result<WholeSet, ReplaceError> {
    let text = find::<ConfigMap>(api, name).await?.and_then(|found| found.data?.remove(MANIFEST_KEY));
    let manifest = text.and_then(|text| serde_json::from_str::<WholeSet>(&text).ok());
    manifest.filter(|set| set.storage().is_some()).ok_or_else(|| ReplaceError::NoManifest(name.to_owned()))
}

/// Creates `new` in place of the deleted `old`. If that fails, `old` comes back.
async fn put_in_place(api: &ManagementApi, old: &WholeSet, new: &WholeSet) -> Result<(), ReplaceError> {
    let name = old.name_any();
    // A GitOps tool may have been faster. Its object is the newer one, and lacks only the history of the class.
    if is_known_to_exist(api, &name).await {
        let [earlier, changed] = [EARLIER_CLASSES, CLASS_CHANGED].map(|key| new.annotations().get(key));
        let history =
            json!({"metadata": {"annotations": {EARLIER_CLASSES: earlier, CLASS_CHANGED: changed}}});
        merge_patch::<WholeSet>(api, &name, None, &history).await?;
        return Ok(());
    }

    let Err(error) = Box::pin(create(api, old, new)).await else { return Ok(()) };
    // The object exists if only the response or the field managers were lost.
    if is_known_to_exist(api, &name).await {
        return Err(error.into());
    }
    Box::pin(create(api, old, &old.copy())).await?;
    Err(ReplaceError::NotCreated(name, error))
}

/// Creates `new` with the field managers of `old`, so that the next apply has no conflict.
async fn create(api: &ManagementApi, old: &WholeSet, new: &WholeSet) -> Result<(), ManagementError> {
    // The tool's own name is right even if this process is killed before the next request.
    create_only(api, manager_of(&old.metadata, "volumeClaimTemplates").unwrap_or("helm"), new).await?;
    let managers = json!({"metadata": {"managedFields": old.managed_fields()}});
    merge_patch::<WholeSet>(api, &old.name_any(), None, &managers).await.map(drop)
}

/// Deletes the claims that still wait for a volume of another size or class, and their pending Pods.
async fn delete_unbound_claims(api: &ManagementApi, request: &Request) -> Result<(), ManagementError> {
    for ordinal in 0..MAX_MEMBERS {
        let member = format!("{}-{ordinal}", request.stateful_set);
        let claim = find::<PersistentVolumeClaim>(api, &claim_of(&member)).await?;
        let Some(claim) = claim.filter(|claim| request.storage.replaces_unbound(claim)) else { continue };

        // The claim stays if it has got a volume meanwhile.
        if !delete_unchanged(api, &claim).await? {
            continue;
        }
        tracing::info!(claim = claim.name_any(), "deleted a claim that had no volume");
        if let Some(pod) = find::<Pod>(api, &member).await? {
            delete_pod(api, &member, &pod.uid().unwrap_or_default()).await?;
        }
    }
    Ok(())
}
