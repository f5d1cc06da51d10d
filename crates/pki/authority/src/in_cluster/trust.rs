//! Publishes the trust bundles in a ConfigMap, and restores it after an edit or deletion.

use std::collections::BTreeMap;

use base_names::labels::recommended;
use base_names::{Component, files};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::ObjectMeta;
use net::management_api::{create_only, find, replace};
use pki_certificates::{Authority, PublishedGenerations};

use super::reconcile::{ReconcileError, Reconciled};
use super::release::Release;
use super::secret_error::SecretStoreError;
use crate::AuthorityKeys;

impl Release {
    /// Whether this replica's generations equal the published generations. Otherwise a write could
    /// undo another replica's update, or use a CA that is not published yet.
    pub(super) async fn is_in_sync(&self) -> Result<bool, ReconcileError> {
        let published = find::<ConfigMap>(&self.api, &self.objects.trust()).await?;
        let generations = published.and_then(|map| map.data?.remove(files::GENERATIONS)).unwrap_or_default();
        let known = self.published.borrow();
        Ok(!known.is_behind(generations.as_bytes()) && !known.is_ahead_of(generations.as_bytes()))
    }

    /// Reconciles the trust ConfigMap once.
    pub(super) async fn publish(&self, keys: &AuthorityKeys) -> Result<Reconciled, ReconcileError> {
        let anchor = self.owner.reference().await?;
        let mut desired: BTreeMap<String, String> = Authority::ALL
            .into_iter()
            .map(|authority| (authority.bundle().to_owned(), keys.bundle(authority)))
            .collect();
        desired.insert(files::GENERATIONS.to_owned(), self.published.borrow().to_json());

        let Some(mut present) = find::<ConfigMap>(&self.api, &self.objects.trust()).await? else {
            // Deleting the ConfigMap is how an operator accepts a rollback of the Secrets.
            self.rolled_back.set(false);
            return self.create_trust(desired, anchor.as_ref()).await;
        };

        if let Some(text) = generations_in(&present) {
            let found = PublishedGenerations::parse(text.as_bytes());
            if let Some(number) = found.admin_kubeconfig {
                // This may raise the number in this replica's generations, so render them again.
                self.adopt_revocation(keys, number);
                desired.insert(files::GENERATIONS.to_owned(), self.published.borrow().to_json());
            }

            let is_behind = self.published.borrow().is_behind(text.as_bytes());
            if is_behind {
                return self.catch_up(keys, &found).await;
            }
        }

        self.rolled_back.set(false);
        self.update_trust(&mut present, desired, anchor.as_ref()).await
    }

    async fn create_trust(
        &self,
        desired: BTreeMap<String, String>,
        anchor: Option<&OwnerReference>,
    ) -> Result<Reconciled, ReconcileError> {
        let name = self.objects.trust();
        let mut metadata = ObjectMeta {
            name: Some(name.clone()),
            labels: Some(recommended(Some(&self.objects), Component::CertificateAuthority)),
            ..ObjectMeta::default()
        };
        self.owner.apply(&mut metadata, anchor);

        let fresh = ConfigMap { metadata, data: Some(desired), ..ConfigMap::default() };
        let creation = create_only(&self.api, &self.creator, &fresh).await?;
        tracing::info!(config_map = name, ?creation, "trust bundles published");
        Ok(Reconciled::Written)
    }

    /// Adopts the published admin kubeconfig `number` if it is higher. It then comes from a revocation
    /// by another replica, or from before a `helm rollback`.
    fn adopt_revocation(&self, keys: &AuthorityKeys, number: u64) {
        keys.raise_admin_kubeconfig(number);

        let previous = self.published.borrow_mut().admin_kubeconfig.replace(keys.admin_kubeconfig());
        if previous != Some(keys.admin_kubeconfig()) {
            self.kubeconfig_due.notify_one();
        }
    }

    /// Handles `published` generations that are ahead of this replica. Either another replica stored
    /// a stage that this replica has not read yet, or the Secrets were rolled back.
    async fn catch_up(
        &self,
        keys: &AuthorityKeys,
        published: &PublishedGenerations,
    ) -> Result<Reconciled, ReconcileError> {
        keys.refresh_due.notify_one();

        match self.store().compare(published).await {
            Ok(()) => {
                self.rolled_back.set(false);
                Ok(Reconciled::Requeue)
            }
            Err(error @ SecretStoreError::Rollback { .. }) => {
                self.rolled_back.set(true);
                Err(ReconcileError::Blocked(base_telemetry::error_chain(&error)))
            }
            // A failed read leaves `rolled_back` unchanged.
            Err(SecretStoreError::Api(error)) => Err(error.into()),
            Err(error) => Err(ReconcileError::Blocked(base_telemetry::error_chain(&error))),
        }
    }

    /// Replaces the ConfigMap if this replica has newer generations, or if its content or owner is
    /// wrong.
    async fn update_trust(
        &self,
        present: &mut ConfigMap,
        mut desired: BTreeMap<String, String>,
        anchor: Option<&OwnerReference>,
    ) -> Result<Reconciled, ReconcileError> {
        // Keep the published generations unless this replica has newer information. A change to the
        // generations alone does not count as an edit.
        let generations = generations_in(present);
        let is_newer = generations.is_none_or(|text| self.published.borrow().is_ahead_of(text.as_bytes()));
        if !is_newer && let Some(text) = generations {
            desired.insert(files::GENERATIONS.to_owned(), text.to_owned());
        }

        let differs = present.data.as_ref() != Some(&desired) || present.binary_data.is_some();
        let has_new_owner = self.owner.apply(&mut present.metadata, anchor);
        if !is_newer && !differs && !has_new_owner {
            return Ok(Reconciled::UpToDate);
        }

        present.data = Some(desired);
        present.binary_data = None;
        match replace(&self.api, &*present).await {
            Ok(_) if differs && !is_newer => {
                tracing::warn!(config_map = self.objects.trust(), "restored modified trust bundles");
            }
            Ok(_) => {}
            // Another writer was first. The next pass verifies what it wrote.
            Err(error) if error.is_conflict() => {}
            Err(error) => return Err(error.into()),
        }
        Ok(Reconciled::Written)
    }
}

/// The text of the generations in the trust ConfigMap.
fn generations_in(trust: &ConfigMap) -> Option<&str> {
    trust.data.as_ref()?.get(files::GENERATIONS).map(String::as_str)
}

#[cfg(test)]
mod tests;
