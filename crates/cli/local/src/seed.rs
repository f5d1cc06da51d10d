//! Fills the state directory of a new control plane from a backup or from an existing cluster.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use backup_restore::{Restore, RestoreError, Source};
use backup_staging::Staging;
use base_fs::FileError;
use base_names::Component;
use pki_authority::{BundlePair, ImportError, ImportedKeys, PROVIDED_FILES};
use supervisor_flags::Release;
use supervisor_flags::skew::{self, SkewCheck};
use time::OffsetDateTime;

use crate::backup_settings::BackupSettings;
use crate::display::Display;
use crate::paths::StatePaths;
use crate::settings::Settings;

const MAX_PEM_BYTES: u64 = 256 * 1024;

/// Where a new control plane gets its keys and data.
#[derive(Debug, Clone)]
pub enum Seed {
    /// Keys and data from a backup.
    Backup(Box<Source>),
    /// Keys from a directory, and optionally data from an etcd snapshot.
    Import {
        /// A directory like kubeadm's `/etc/kubernetes/pki`.
        pki: PathBuf,
        /// A file written by `etcdctl snapshot save`.
        snapshot: Option<PathBuf>,
        /// The settings of the old cluster that may change.
        accepted_changes: Vec<String>,
    },
}

/// A control plane cannot be restored or imported. It was not created.
#[derive(Debug, thiserror::Error)]
pub enum SeedError {
    /// The state directory holds a control plane.
    #[error(
        "the control plane in {} already exists, and nothing was changed; start it without the restore and import \
         flags, use another --name, or delete it with `{}`",
        .0.root().display(), .0.command("down --purge")
    )]
    Exists(StatePaths),
    /// The backup cannot be read.
    #[error("cannot restore the backup")]
    Restore(#[from] RestoreError),
    /// The keys cannot be used.
    #[error(transparent)]
    Keys(#[from] ImportError),
    /// The binaries cannot read the restored objects.
    #[error("the backup is from Kubernetes {version}; select that version with --kubernetes ({reason})")]
    Version {
        /// The version record of the backup.
        version: Release,
        /// The violated rule.
        reason: String,
    },
    /// The snapshot cannot be opened.
    #[error("cannot read the snapshot {}", path.display())]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
}

impl Seed {
    /// Whether etcd starts with existing data.
    #[must_use]
    pub fn has_data(&self) -> bool {
        !matches!(self, Self::Import { snapshot: None, .. })
    }

    /// Writes the keys and the version record, and stages the data for the first etcd member.
    /// `version` is that of the API server binary.
    ///
    /// The purge marker is written first. If the caller does not get to record the manifest, the next
    /// `up` therefore starts from an empty directory.
    pub(crate) async fn write(
        &self,
        paths: &StatePaths,
        name: &str,
        settings: &mut Settings,
        version: Release,
        display: &mut Display,
    ) -> Result<(), SeedError> {
        base_fs::write_private(&paths.purged(), b"")?;
        let volume = paths.data(&Component::Etcd.instance(0));
        let keys = match self {
            Self::Backup(source) => {
                let mut restore = Restore::plan(source).await?;
                let backup = settings.backup.as_ref().and_then(BackupSettings::store);
                restore.check_destination(name, backup.as_ref()).await?;
                let bundles = BundlePair {
                    newest: &restore.newest_keys,
                    at_target: &restore.target_keys,
                    admin_kubeconfig: restore.admin_kubeconfig,
                };
                let (origin, subnets) = (restore.to_string(), &settings.service_subnets);
                let keys = ImportedKeys::from_backup(bundles, &restore.identity, &origin, subnets)?;
                if let Some(recorded) = &keys.kubernetes_version {
                    check_version(version, recorded)?;
                    base_fs::write_private(&paths.version_record(), recorded.as_bytes())?;
                }
                display.message(&format!("Restoring {restore}, with the cluster CA {}.", keys.fingerprint));
                restore.download(&volume).await?;
                let state = format!("{restore}, with the cluster CA {}", keys.fingerprint);
                tracing::info!(state, "downloaded the backup");
                settings.restored_from = Some(state);
                keys
            }
            Self::Import { pki, snapshot, .. } => {
                let keys = import_keys(pki, snapshot.is_some(), settings)?;
                if let Some(path) = snapshot {
                    let unreadable = |source| SeedError::Snapshot { path: path.clone(), source };
                    let staging = Staging::on_volume(&volume);
                    base_fs::create_private_directory(staging.directory())?;
                    base_fs::copy_private(&staging.snapshot(), &mut File::open(path).map_err(unreadable)?)?;
                }
                keys
            }
        };
        Ok(keys.write_directory(&paths.authority())?)
    }
}

fn check_version(binary: Release, recorded: &str) -> Result<(), SeedError> {
    // The API server's supervisor reports a record that is not a version.
    let Ok(version) = Release::parse(recorded) else { return Ok(()) };
    match skew::api_server(binary, Some(version), &[]) {
        SkewCheck::Allowed => Ok(()),
        SkewCheck::Wait(reason) | SkewCheck::Rejected(reason) => Err(SeedError::Version { version, reason }),
    }
}

/// Reads and checks the keys in the directory `pki`, and prints their warnings.
pub(crate) fn import_keys(
    pki: &Path,
    with_snapshot: bool,
    settings: &Settings,
) -> Result<ImportedKeys, SeedError> {
    let (names, now) = (crate::import::served_names(settings), OffsetDateTime::now_utc());
    let keys = ImportedKeys::from_files(&read_pki(pki)?, with_snapshot, &names, None, now)?;
    for warning in &keys.warnings {
        base_telemetry::print_stderr(&format!("Warning: {warning}."));
    }
    Ok(keys)
}

fn read_pki(directory: &Path) -> Result<BTreeMap<String, String>, FileError> {
    let mut files = BTreeMap::new();
    for name in PROVIDED_FILES {
        match base_fs::read_limited(&directory.join(name), MAX_PEM_BYTES) {
            Ok(content) => {
                files.insert(name.to_owned(), String::from_utf8_lossy(&content).into_owned());
            }
            Err(error) if error.is_not_found() && directory.is_dir() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(files)
}
