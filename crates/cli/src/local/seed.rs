//! Fills the state directory of a new control plane from a backup or from an existing cluster.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow};
use backup::restore::{Restore, Source};
use backup::store::StoreConfig;
use base_fs::FileError;
use base_names::Component;
use etcd_api::staging::Staging;
use pki_authority::{ImportedKeys, PROVIDED_FILES, RestoreBundles, ServedNames};
use pki_certificates::{NamingSettings, Requester};
use supervisor_flags::KubernetesVersion;
use supervisor_runtime::config::Config;
use supervisor_runtime::records::RecordedSettings;
use tempfile::TempDir;
use time::OffsetDateTime;

use crate::local::display::Display;
use crate::local::manifest::{Manifest, Settings};
use crate::local::paths::StatePaths;
use crate::local::{settings_record, stores};

const MAX_PEM_BYTES: u64 = 256 * 1024;
pub(super) const CANNOT_RESTORE: &str = "cannot restore the backup";

/// Returns whether a new control plane starts from a backup or from imported keys.
pub(crate) fn is_requested(config: &Config) -> bool {
    config.restore.url.is_some() || config.import.directory.is_some()
}

/// Writes the keys and the version record, and stages the data for the first etcd member. `version` is
/// that of the API server binary. Returns the first settings record.
///
/// The purge marker is written first. If the caller does not get to record the manifest, the next `up`
/// therefore starts from an empty directory.
pub(crate) async fn write(
    paths: &StatePaths,
    manifest: &mut Manifest,
    version: KubernetesVersion,
    display: &mut Display,
) -> Result<RecordedSettings> {
    base_fs::write_private(&paths.purged(), b"")?;

    if let Some(keys) = import_keys(&manifest.settings)? {
        if let Some(snapshot) = &manifest.settings.config().import.snapshot_file {
            stage_snapshot(snapshot, paths)?;
        }
        keys.write_directory(&paths.authority())?;
        return Ok(RecordedSettings::default());
    }

    Box::pin(restore_backup(paths, manifest, version, display)).await
}

/// The data directory of the first etcd member.
fn first_volume(paths: &StatePaths) -> PathBuf {
    paths.data(&Component::Etcd.instance(0))
}

/// Copies the snapshot of an imported cluster to where the first etcd member looks for it.
fn stage_snapshot(snapshot: &Path, paths: &StatePaths) -> Result<()> {
    let volume = first_volume(paths);
    let staging = Staging::on_volume(&volume);
    base_fs::create_private_directory(staging.directory())?;

    let mut file =
        File::open(snapshot).with_context(|| format!("cannot read the snapshot {}", snapshot.display()))?;
    base_fs::copy_private(&staging.snapshot(), &mut file)?;
    Ok(())
}

/// The part of [`write()`] for a control plane that starts from `restore.url`.
async fn restore_backup(
    paths: &StatePaths,
    manifest: &mut Manifest,
    version: KubernetesVersion,
    display: &mut Display,
) -> Result<RecordedSettings> {
    let config = manifest.settings.config();
    let source = Source::read(config)?;
    let mut backup = StoreConfig::for_backup(config)?;
    // Without `restore.url` there is nothing to restore. `is_requested` rules that out.
    let Some(mut source) = source else { return Ok(RecordedSettings::default()) };

    // The CA bundles are temporary files, which must exist for as long as the stores are used.
    let _source_bundle = trust(&mut source.store, config.restore.ca_bundle.as_deref())?;
    let _backup_bundle = match &mut backup {
        Some(store) => trust(store, config.backup.ca_bundle.as_deref())?,
        None => None,
    };

    let mut restore = Restore::plan(&source).await.context(CANNOT_RESTORE)?;
    restore
        .prepare_for(manifest.name.as_str(), backup.as_ref(), &config.accepted_changes)
        .await
        .context(CANNOT_RESTORE)?;

    let bundles = RestoreBundles {
        newest: &restore.newest_keys,
        later: &restore.later_keys,
        at_target: &restore.target_keys,
        admin_kubeconfig: restore.admin_kubeconfig,
    };
    let keys = ImportedKeys::from_backup(bundles, &restore.identity, &restore.to_string())?;
    print_warnings(&keys);

    let effective = version.effective().to_string();
    let settings =
        keys.check_values(Some(&effective), |bundled| settings_record::check_restore(bundled, manifest))?;
    if let Some(recorded) = &keys.kubernetes_version {
        base_fs::write_private(&paths.version_record(), recorded.as_bytes())?;
    }

    display.message(&format!("Restoring {restore}, with the cluster CA {}.", keys.fingerprint));
    restore.download(&first_volume(paths)).await.context(CANNOT_RESTORE)?;
    let state = format!("{restore}, with the cluster CA {}", keys.fingerprint);
    tracing::info!(state, "downloaded the backup");
    manifest.restored_from = Some(state);

    keys.write_directory(&paths.authority())?;
    Ok(settings)
}

/// Like [`stores::trust`], but its error does not count as an invalid value.
fn trust(store: &mut StoreConfig, bundle: Option<&str>) -> Result<Option<TempDir>> {
    // A `ConfigError` would exit with the code for invalid values, but only a temporary file can
    // fail here.
    stores::trust(store, bundle).map_err(|error| anyhow!("{error}"))
}

fn print_warnings(keys: &ImportedKeys) {
    for warning in &keys.warnings {
        base_telemetry::print_stderr(&format!("Warning: {warning}."));
    }
}

/// Reads and checks the keys in `import.directory`, and prints their warnings.
///
/// Returns `None` without that value, and also with `restore.url`, because the backup has the keys.
pub(crate) fn import_keys(settings: &Settings) -> Result<Option<ImportedKeys>> {
    let Config { import, restore, network, accepted_changes, .. } = settings.config();
    let (Some(pki), None) = (&import.directory, &restore.url) else { return Ok(None) };

    // Collect the names for which the imported CAs will have to issue certificates.
    let naming = NamingSettings {
        service_subnets: network.service_subnets.clone(),
        cluster_domain: network.dns_domain.clone(),
        extra_names: settings.certificate_names(),
        konnectivity_names: Vec::new(),
    };
    let mut names = ServedNames::default();
    for component in Component::ALL {
        for ordinal in 0..settings.values.replicas(component) {
            names.add(component, Requester { instance: &component.instance(ordinal), names: &[] }, &naming);
        }
    }

    let with_snapshot = import.snapshot_file.is_some();
    let token_algorithm = None;
    let keys = ImportedKeys::from_files(
        &read_pki(pki)?,
        with_snapshot,
        &names,
        &accepted_changes.0,
        token_algorithm,
        OffsetDateTime::now_utc(),
    )?;

    print_warnings(&keys);
    Ok(Some(keys))
}

/// Reads those of the [`PROVIDED_FILES`] that exist, by name. A missing directory is an error.
fn read_pki(directory: &Path) -> Result<BTreeMap<String, String>, FileError> {
    let mut files = BTreeMap::new();
    for name in PROVIDED_FILES {
        match base_fs::read_limited(&directory.join(name), MAX_PEM_BYTES) {
            Ok(content) => {
                files.insert(name.to_owned(), base_fs::lossy_text(&content));
            }
            Err(error) if error.is_not_found() && directory.is_dir() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(files)
}
