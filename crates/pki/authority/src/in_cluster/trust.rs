//! Publishes the trust bundles in a ConfigMap, and restores it after an edit or deletion.

use std::collections::BTreeMap;

use base_names::labels::recommended;
use base_names::{Component, files};
use k8s_openapi::api::core::v1::ConfigMap;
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
        let name = self.objects.trust();
        let anchor = self.owner.reference().await?;
        let mut bundles: BTreeMap<String, String> = Authority::ALL
            .into_iter()
            .map(|authority| (authority.bundle().to_owned(), keys.bundle(authority)))
            .collect();
        bundles.insert(files::GENERATIONS.to_owned(), self.published.borrow().to_json());
        let Some(mut present) = find::<ConfigMap>(&self.api, &name).await? else {
            self.rolled_back.set(false);
            let mut metadata = ObjectMeta {
                name: Some(name.clone()),
                labels: Some(recommended(Some(&self.objects), Component::CertificateAuthority)),
                ..ObjectMeta::default()
            };
            self.owner.apply(&mut metadata, anchor.as_ref());
            let fresh = ConfigMap { metadata, data: Some(bundles), ..ConfigMap::default() };
            let creation = create_only(&self.api, &self.creator, &fresh).await?;
            tracing::info!(config_map = name, ?creation, "trust bundles published");
            return Ok(Reconciled::Written);
        };
        let behind = present.data.as_ref().and_then(|data| data.get(files::GENERATIONS));
        // Adopt a revocation by another replica or from before a `helm rollback`.
        if let Some(number) =
            behind.and_then(|it| PublishedGenerations::parse(it.as_bytes()).admin_kubeconfig)
        {
            keys.raise_admin_kubeconfig(number);
            let raised = Some(keys.admin_kubeconfig());
            if std::mem::replace(&mut self.published.borrow_mut().admin_kubeconfig, raised) != raised {
                self.kubeconfig_due.notify_one();
            }
            bundles.insert(files::GENERATIONS.to_owned(), self.published.borrow().to_json());
        }
        // Either another replica stored a stage that this replica has not read yet, or the Secrets
        // were rolled back.
        if let Some(generations) =
            behind.filter(|generations| self.published.borrow().is_behind(generations.as_bytes()))
        {
            keys.refresh_due.notify_one();
            let compared = self.store().compare(&PublishedGenerations::parse(generations.as_bytes())).await;
            match compared {
                Ok(()) => self.rolled_back.set(false),
                Err(SecretStoreError::Rollback { .. }) => self.rolled_back.set(true),
                // A failed read leaves the state unchanged.
                Err(_) => {}
            }
            return match compared {
                Ok(()) => Ok(Reconciled::Requeue),
                Err(SecretStoreError::Api(error)) => Err(error.into()),
                Err(error) => Err(ReconcileError::Blocked(base_telemetry::error_chain(&error))),
            };
        }
        self.rolled_back.set(false);
        let generations = present.data.as_mut().and_then(|data| data.get_mut(files::GENERATIONS));
        // Keep the published generations unless this replica has newer information. A change to the
        // generations alone does not count as an edit.
        let is_newer = generations
            .as_ref()
            .is_none_or(|generations| self.published.borrow().is_ahead_of(generations.as_bytes()));
        match generations {
            Some(generations) if !is_newer => {
                bundles.insert(files::GENERATIONS.to_owned(), generations.clone())
            }
            Some(generations) => Some(std::mem::replace(generations, self.published.borrow().to_json())),
            None => None,
        };
        let edited = present.data.as_ref() != Some(&bundles) || present.binary_data.is_some();
        if !self.owner.apply(&mut present.metadata, anchor.as_ref()) && !edited && !is_newer {
            return Ok(Reconciled::UpToDate);
        }
        present.data = Some(bundles);
        present.binary_data = None;
        match replace(&self.api, &present).await {
            Ok(_) if edited && !is_newer => {
                tracing::warn!(config_map = name, "restored modified trust bundles");
            }
            Ok(_) => {}
            Err(error) if error.is_conflict() => {}
            Err(error) => return Err(error.into()),
        }
        Ok(Reconciled::Written)
    }
}

#[cfg(test)]
mod tests;
