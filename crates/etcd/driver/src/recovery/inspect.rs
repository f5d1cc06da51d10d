//! Finds out what the API servers expect from etcd's data, and checks new data against that
//! (`docs/design/backup.md#data-checks`).

use etcd_api::{EtcdError, MemberClient};
use etcd_planner::encryption::KmsPlugin;
use etcd_planner::stored::{Expected, Inventory, KeySpace, Objections, check};
use pki_certificates::{GenerationsError, RuntimeDirectory};
use supervisor_runtime::config::values::ExpectedSnapshot;
use supervisor_runtime::records::{SettingsRecord, StoreError};
use supervisor_runtime::{Context, RuntimeError};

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
    #[error(transparent)]
    Generations(#[from] GenerationsError),
}

/// Returns the settings of the API servers, or `None` if no API server is known to use this etcd.
///
/// A control plane that awaits a restore has them in `restore.expect`. Any other has them only in the
/// settings record, so that a change of the API servers does not replace etcd's Pods.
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

    // The data's subnet is read from its default ServiceCIDR, which a tenant can replace. The
    // configured subnet must already equal a verified one in the record. If it also had to equal a
    // replaced ServiceCIDR, no value would pass both checks. The data's subnet is therefore not
    // checked in that case (`docs/design/backup.md#data-checks`).
    if has_verified_subnet {
        settings.service_subnet = None;
    }
    Ok(Some(settings))
}

/// Reads every object, and rejects data that the API servers could not use.
///
/// `api_servers` is the result of [`api_server_settings`]. `found` is the key space in which the data
/// has its namespaces, if it has any. This process has no encryption key, so it compares keys by name.
pub(super) async fn inspect(
    context: &Context,
    api_servers: Option<&ExpectedSnapshot>,
    found: Option<&KeySpace>,
    client: &MemberClient,
) -> Result<(), InspectError> {
    let published = RuntimeDirectory::read_generations(&context.published)?;
    let secretbox = if published.encryption_keys.is_empty() {
        tracing::warn!("the names of the encryption keys are not published, so they are not checked");
        None
    } else {
        Some(published.encryption_keys.as_slice())
    };

    // Before any API server has recorded its settings, the configuration may still name the prefix.
    let are_api_servers_known = api_servers.is_some();
    let settings = api_servers.unwrap_or(&context.config.restore.expect);
    let kms = match &settings.kms_name {
        Some(name) => KmsPlugin::Named(name),
        None if are_api_servers_known => KmsPlugin::Absent,
        None => KmsPlugin::Unknown,
    };
    let expected = Expected {
        // Nodes trust a control plane with restored keys, so its data must be that of a cluster,
        // even if the operator has removed the restore values since.
        is_kubernetes: settings.etcd_prefix.is_some() || published.restored,
        secretbox,
        kms,
        kms_resources: settings.kms_resources.clone(),
        service_subnet: settings.service_subnet,
        ..Expected::default()
    };

    let keys = match &settings.etcd_prefix {
        Some(prefix) => KeySpace::new(prefix),
        // The drill of a backup without a settings record accepts any prefix.
        None if context.config.restore.required => found.cloned().unwrap_or_default(),
        None => KeySpace::default(),
    };
    let mut inventory = Inventory::new(keys.clone());

    // The scan covers only the expected prefix. If the data has another one, add the key of its
    // `default` namespace, so that `check` objects with `OtherPrefix` instead of `NoNamespaces`.
    if let Some(other) = found
        && other != inventory.keys()
    {
        inventory.add(other.default_namespace().as_bytes(), &[]);
    }

    client.read_objects(&keys, |key, value| drop(inventory.add(key, value))).await?;
    Ok(check(&inventory, &expected)?)
}
