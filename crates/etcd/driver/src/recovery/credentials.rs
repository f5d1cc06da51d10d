//! Applies revocations to restored data before an API server reads it. Afterward, an admission webhook
//! in that data could block them (`docs/design/keys.md#restored-credentials`).

use etcd_api::staging::Change;
use etcd_api::{EtcdError, MemberClient};
use etcd_planner::recovery::CredentialUpdate;
use etcd_planner::stored::KeySpace;
use pki_certificates::identities::administrators_group;
use pki_certificates::{Authority, PublishedGenerations};

/// Binds the current admin group, and deletes the objects that may trust an earlier credential.
/// A second call changes nothing.
pub(super) async fn update_credentials(
    current: &PublishedGenerations,
    keys: &KeySpace,
    client: &MemberClient,
) -> Result<(), EtcdError> {
    // All CAs rotate together, from generation 1.
    let generation = current.key_sets.get(&PublishedGenerations::of_authority(Authority::Cluster));
    let has_rotated = generation.is_some_and(|generation| *generation > 1);
    let admin_group = current.admin_kubeconfig.map(administrators_group);
    let mut update = CredentialUpdate::new(keys.clone(), admin_group, has_rotated);

    for prefix in update.prefixes() {
        // The highest character ends the range of the keys with this prefix.
        let mut pages = client.pages(&prefix, &format!("{prefix}{}", char::MAX));
        while let Some(page) = Box::pin(pages.next()).await? {
            let mut deletions = Vec::new();
            for object in page {
                update.observe(&object.key, object.value.as_deref().unwrap_or_default());
                if !update.keeps(&object.key) {
                    deletions.push(Change { key: object.key, value: None, ttl: None });
                }
            }

            if !deletions.is_empty() {
                tracing::info!(
                    prefix,
                    keys = deletions.len(),
                    "deleting objects that may trust old credentials"
                );
                Box::pin(client.apply(deletions)).await?;
            }
        }
    }

    if let Some((key, value)) = update.admin_binding(rand::random()) {
        tracing::info!(number = current.admin_kubeconfig, "binding the current admin kubeconfigs");
        let binding = Change { key: key.into(), value: Some(value.into()), ttl: None };
        Box::pin(client.apply(vec![binding])).await?;
    }
    Ok(())
}
