//! Reconciles the key Secrets: restores deleted Secrets, reports modified Secrets and sets their
//! owner.
//!
//! By default the Secrets have no owner, so they survive an uninstall. With
//! `keepStateOnUninstall=false`, the anchor owns them. The same applies to the cluster, version and
//! settings records, and to etcd's claims.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use base_names::Component;
use base_names::labels::selector;
use base_wait::jitter;
use base_wait::job::RESYNC;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource, ResourceExt as _};
use net::management_api::{Object, find, list, merge_patch, replace};
use serde_json::json;
use tokio::sync::{Notify, watch};

use super::reconcile::{ReconcileError, Reconciled, Triggers, reconcile_forever, written};
use super::release::Release;
use super::secret_contents::Data;
use super::secret_plan::ORDER;
use super::secret_store::SecretStore;
use crate::AuthorityKeys;
use crate::generate::MANIFEST;
use crate::key_set_id::KeySetId;

/// The time between reads of one key Secret, before jitter. A round takes about 2 minutes.
const POLL_INTERVAL: Duration = Duration::from_secs(20);
/// The time between reads of a record that does not exist yet.
const RECORD_INTERVAL: Duration = Duration::from_secs(3);

/// The result of updating the owners of the records.
struct RecordsPass {
    has_written: bool,
    /// The names of the records that need an owner but do not exist yet, because the etcd and API
    /// server supervisors create them after the keys.
    missing: Vec<String>,
}

impl Release {
    /// Reconciles the Secrets forever. Only the first Secret is watched, and the others are polled.
    pub(super) async fn reconcile_secrets_forever(
        &self,
        store: &SecretStore,
        keys: &AuthorityKeys,
        contents: &RefCell<BTreeMap<KeySetId, Data>>,
    ) -> ! {
        let first = ORDER[0].secret(&self.objects);
        let due = Notify::new();
        // The names of the records that each pass has not found, for `poll_records`.
        let missing = watch::Sender::new(Vec::new());

        let reconciling = reconcile_forever::<Secret>(
            &self.api,
            &first,
            Triggers { wake: &due, resync: RESYNC },
            |_| (),
            |outcome| self.reports.optional("secrets", outcome),
            async || self.reconcile_secrets(store, keys, contents, &missing).await,
        );

        tokio::select! {
            never = reconciling => never,
            never = self.poll_secrets(contents, &due) => never,
            never = self.poll_records(missing.subscribe(), &due) => never,
        }
    }

    /// Notifies `due` when a `missing` record appears, so that it gets its owner before a possible
    /// uninstall.
    ///
    /// This reads only the missing records. Repeating the whole pass would take ten requests each
    /// time, and would go on for minutes when many releases are installed at once.
    async fn poll_records(&self, mut missing: watch::Receiver<Vec<String>>, due: &Notify) -> ! {
        loop {
            let _sender_outlives_this = missing.wait_for(|names| !names.is_empty()).await.map(drop);
            tokio::time::sleep(RECORD_INTERVAL).await;
            let names = missing.borrow().clone();
            for name in names {
                if let Ok(Some(_)) = find::<ConfigMap>(&self.api, &name).await {
                    due.notify_one();
                }
            }
        }
    }

    /// Reads the Secrets in turn, and notifies `due` of a difference. This is the only frequent
    /// request of an idle replica, so it also detects an outage or a revoked permission. A failed
    /// read only starts the self-check, which reads no Secret.
    async fn poll_secrets(&self, contents: &RefCell<BTreeMap<KeySetId, Data>>, due: &Notify) -> ! {
        loop {
            // The first Secret is watched.
            for id in ORDER.into_iter().skip(1) {
                tokio::time::sleep(jitter(POLL_INTERVAL)).await;
                match find::<Secret>(&self.api, &id.secret(&self.objects)).await {
                    Ok(found) => {
                        let data = found.and_then(|secret| secret.data);
                        if data.as_ref() != contents.borrow().get(&id) {
                            due.notify_one();
                        }
                    }
                    Err(_) => self.self_check_due.notify_one(),
                }
            }

            // A new member's claim has no owner yet.
            if !self.owner.keep_state && self.has_unowned_claim().await {
                due.notify_one();
            }
        }
    }

    /// Whether one of etcd's claims is known to have no owner.
    async fn has_unowned_claim(&self) -> bool {
        let Ok(claims) = self.claims().await else { return false };
        claims.iter().any(|claim| claim.owner_references().is_empty())
    }

    /// Reconciles the key Secrets, the records and the claims once. Sends the names of the records
    /// that do not exist yet to `missing`.
    async fn reconcile_secrets(
        &self,
        store: &SecretStore,
        keys: &AuthorityKeys,
        contents: &RefCell<BTreeMap<KeySetId, Data>>,
        missing: &watch::Sender<Vec<String>>,
    ) -> Result<Reconciled, ReconcileError> {
        // Without an anchor, the steps below remove the owner, so the objects survive an uninstall.
        let anchor = if self.owner.keep_state { None } else { self.owner.reference().await? };
        let mut has_written = false;
        let mut modified = Vec::new();

        for id in ORDER {
            let name = id.secret(&self.objects);
            let known_before = contents.borrow().get(&id).cloned();
            let found = find::<Secret>(&self.api, &name).await?;
            if let Some(secret) = &found {
                self.adopt(keys, contents, id, secret);
            }

            // Read after the Secret, to include what a concurrent rotation task has stored.
            let Some(known) = contents.borrow().get(&id).cloned() else { continue };
            let Some(mut secret) = found else {
                store.write(id, known).await?;
                tracing::warn!(secret = name, "restored a deleted key Secret");
                has_written = true;
                continue;
            };

            // The rotation task may have stored a newer version after the Secret was read.
            let is_known = same_keys(secret.data.as_ref(), &known)
                || known_before.is_some_and(|before| same_keys(secret.data.as_ref(), &before));
            if !is_known {
                modified.push(store.named(id));
            }
            has_written |= self.update_owner(&mut secret, anchor.as_ref()).await?;
        }

        let records = self.own_records(anchor.as_ref()).await?;
        has_written |= records.has_written;
        missing.send_replace(records.missing);
        self.own_claims(anchor.as_ref()).await?;

        if modified.is_empty() {
            return Ok(if has_written { Reconciled::Written } else { Reconciled::UpToDate });
        }
        Err(ReconcileError::Blocked(format!(
            "Secret {} was modified, and this replica still uses the keys that it read earlier; restore \
             the Secret (if the change is intended, stop all replicas, delete ConfigMap {} and restart all \
             components)",
            modified.join(", "),
            self.objects.trust()
        )))
    }

    /// Sets or removes the anchor as the owner of the records.
    async fn own_records(&self, anchor: Option<&OwnerReference>) -> Result<RecordsPass, ReconcileError> {
        let mut pass = RecordsPass { has_written: false, missing: Vec::new() };
        let records = [self.objects.cluster_record(), self.objects.version_record()];
        for name in records.into_iter().chain(self.settings_record.clone()) {
            match find::<ConfigMap>(&self.api, &name).await? {
                Some(mut record) => pass.has_written |= self.update_owner(&mut record, anchor).await?,
                None if anchor.is_some() => pass.missing.push(name),
                None => {}
            }
        }
        Ok(pass)
    }

    /// Returns the claims of etcd's StatefulSet, which are named `data-<StatefulSet>-<ordinal>`. The
    /// labels alone are not enough, because a copy of a claim can have them too.
    async fn claims(&self) -> Result<Vec<PersistentVolumeClaim>, ReconcileError> {
        let Some(stateful_set) = &self.etcd_stateful_set else { return Ok(Vec::new()) };
        let mut claims =
            list::<PersistentVolumeClaim>(&self.api, &selector(&self.objects, &[Component::Etcd])).await?;

        let prefix = format!("data-{stateful_set}-");
        claims.retain(|claim| {
            claim.name_any().strip_prefix(&prefix).is_some_and(|ordinal| ordinal.parse::<u8>().is_ok())
        });
        Ok(claims)
    }

    /// Sets or removes the anchor as the owner of etcd's claims.
    ///
    /// Uses a patch, because an update would drop immutable fields that this version does not know.
    async fn own_claims(&self, anchor: Option<&OwnerReference>) -> Result<(), ReconcileError> {
        for mut claim in self.claims().await? {
            if self.owner.apply(&mut claim.metadata, anchor) {
                let patch =
                    json!({"metadata": {"uid": claim.uid(), "ownerReferences": claim.owner_references()}});
                merge_patch::<PersistentVolumeClaim>(&self.api, &claim.name_any(), None, &patch).await?;
            }
        }
        Ok(())
    }

    /// Sets or removes the anchor as the owner of `object`. Returns whether it needed a write.
    async fn update_owner<K: Object + Resource<DynamicType = ()>>(
        &self,
        object: &mut K,
        anchor: Option<&OwnerReference>,
    ) -> Result<bool, ReconcileError> {
        if !self.owner.apply(object.meta_mut(), anchor) {
            return Ok(false);
        }

        written(replace(&self.api, object).await.map(drop))?;

        let kind = K::kind(&());
        let name = object.meta().name.clone();
        tracing::info!(%kind, name, keep_state = self.owner.keep_state, "updated owner references");
        Ok(true)
    }
}

/// Whether a Secret holds the known keys, ignoring the manifest.
fn same_keys(found: Option<&Data>, known: &Data) -> bool {
    found.is_some_and(|found| key_entries(found).eq(key_entries(known)))
}

fn key_entries(data: &Data) -> impl Iterator<Item = (&String, &ByteString)> {
    data.iter().filter(|(name, _)| *name != MANIFEST)
}
