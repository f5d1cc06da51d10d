//! Finds out what the API servers expect from etcd's data, and checks new data against that
//! (`docs/design/backup.md#data-checks`).

use etcd_api::{EtcdError, MemberClient};
use etcd_planner::encryption::KmsPlugin;
use etcd_planner::stored::{Expected, Inventory, KeySpace, Objections, check};
use supervisor_runtime::config::values::ExpectedSnapshot;
use supervisor_runtime::records::{SettingsRecord, StoreError};
use supervisor_runtime::{Context, RuntimeError};

use super::staged::published_generations;

/// The data was rejected, or cannot be checked.
#[derive(Debug, thiserror::Error)]
pub(super) enum InspectError {
    #[error(transparent)]
    Rejected(#[from] Objections),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error(transparent)]
    Management(#[from] RuntimeError),
    #[error(transparent)]
    Record(#[from] StoreError),
}

/// Returns the settings of the API servers, or `None` if no API server is known to use this etcd.
///
/// A control plane that awaits a restore has them in its values. Any other has them only in the settings
/// record, so that a change of the API servers does not replace etcd's Pods.
pub(super) async fn api_server_settings(context: &Context) -> Result<Option<ExpectedSnapshot>, InspectError> {
    let config = &context.config;
    let record: Option<SettingsRecord> = context.management.store(config.state.settings_record.as_ref())?;
    let recorded = match record {
        Some(record) => Box::pin(record.read()).await?.and_then(|recorded| recorded.api_server),
        None => None,
    };

    let has_verified_subnet =
        recorded.as_ref().is_some_and(|api| !api.unverified && !api.service_subnets.is_empty());

    let mut settings = if config.restore.required {
        config.restore.expect.clone()
    } else {
        let Some(api) = recorded else { return Ok(None) };
        ExpectedSnapshot {
            etcd_prefix: Some(api.etcd_prefix),
            service_subnet: api.service_subnets.first().copied(),
            kms_name: api.kms.as_ref().map(|kms| kms.name.clone()),
            kms_resources: api.kms.map(|kms| kms.resources.into_iter().collect()),
            values: None,
        }
    };

    // A tenant can replace the default ServiceCIDR, so it counts only if the record has no verified
    // subnet. The values must match the record, and could not match both
    // (`docs/design/settings.md#changes`).
    if has_verified_subnet {
        settings.service_subnet = None;
    }
    Ok(Some(settings))
}

/// Reads the objects and checks them. `found` is the key space in which the data has its namespaces.
/// This process has no encryption key, so it compares keys by name.
pub(super) async fn inspect(
    context: &Context,
    settings: Option<&ExpectedSnapshot>,
    found: Option<&KeySpace>,
    client: &MemberClient,
) -> Result<(), InspectError> {
    let published = published_generations(&context.published);
    let secretbox = if published.encryption_keys.is_empty() {
        tracing::warn!("the names of the encryption keys are not published, so they are not checked");
        None
    } else {
        Some(published.encryption_keys.as_slice())
    };

    let given = settings.unwrap_or(&context.config.restore.expect);
    let expected = Expected {
        // Nodes trust restored keys, even if the operator has removed the restore values since.
        is_kubernetes: given.etcd_prefix.is_some() || published.restored,
        secretbox,
        kms: match &given.kms_name {
            Some(name) => KmsPlugin::Named(name),
            None if settings.is_some() => KmsPlugin::Absent,
            None => KmsPlugin::Unknown,
        },
        kms_resources: given.kms_resources.clone(),
        service_subnet: given.service_subnet,
        ..Expected::default()
    };

    let keys = match &given.etcd_prefix {
        Some(prefix) => KeySpace::new(prefix),
        // The drill of a backup without a settings record accepts any prefix.
        None if context.config.restore.required => found.cloned().unwrap_or_default(),
        None => KeySpace::default(),
    };
    let mut inventory = Inventory::new(keys);
    // The scan covers only the configured prefix, so the inventory would miss the actual one.
    if let Some(other) = found
        && other != inventory.keys()
    {
        inventory.add(other.default_namespace().as_bytes(), &[]);
    }

    client.sample_objects(&mut inventory, given.kms_resources.as_deref().unwrap_or_default()).await?;
    Ok(check(&inventory, &expected)?)
}
