//! Access to the backup stores before the first supervisor starts.

use std::path::Path;

use anyhow::bail;
use backup::service::earlier_backup::EarlierBackup;
use backup::store::{Store, StoreConfig};
use base_telemetry::error_chain;
use supervisor_runtime::config::{Config, ConfigError, ensure};
use tempfile::TempDir;

/// Makes `store` trust an inline CA bundle for as long as the result lives. The result is the
/// temporary directory with the bundle's file, or `None` without a bundle.
pub(crate) fn trust(store: &mut StoreConfig, bundle: Option<&str>) -> Result<Option<TempDir>, ConfigError> {
    let Some(bundle) = bundle else { return Ok(None) };
    let failed = |error: &dyn std::error::Error| {
        ConfigError::new("caBundle", format!("cannot write a temporary file; set TMPDIR: {error}"))
    };

    let directory = TempDir::new().map_err(|error| failed(&error))?;
    let path = store.ca_file.insert(directory.path().join("caBundle"));
    base_fs::write_private(path, bundle.as_bytes()).map_err(|error| failed(&error))?;
    Ok(Some(directory))
}

/// Creates the directory or lists the bucket of `backup.url`, to report a mistake at once.
///
/// `empty` is the name of the control plane if it is about to start without data. The store must then have
/// no backup of that name.
pub(crate) async fn check_backup(
    config: &Config,
    state_directory: &Path,
    empty: Option<&str>,
) -> anyhow::Result<()> {
    let Some(mut store) = StoreConfig::for_backup(config)? else { return Ok(()) };
    let _bundle = trust(&mut store, config.backup.ca_bundle.as_deref())?;
    let failed = |error: &dyn std::error::Error| ConfigError::new("backup.url", error_chain(error));

    if let Some(directory) = store.url.directory() {
        let problem =
            "this is inside the state directory, which `down --purge` deletes; choose another place";
        ensure(!directory.starts_with(state_directory), "backup.url", problem)?;
        if !directory.exists() {
            base_fs::create_private_directory(directory).map_err(|error| failed(&error))?;
        }
    }

    let opened = Store::open(&store).map_err(|error| failed(&error))?;
    // The listing shows that the store is reachable and accepts the credentials.
    opened.timelines().await.map_err(|error| failed(&error))?;

    let Some(name) = empty else { return Ok(()) };
    match EarlierBackup::find(&opened, name, &config.accepted_changes)
        .await
        .map_err(|error| failed(&error))?
    {
        Some(found) => bail!("{found}; {}", found.local_remedy(&config.backup)),
        None => Ok(()),
    }
}
