//! Creates, locks, reads and removes a state directory and its manifest.
//!
//! A directory that holds other files is never modified.

use std::path::{Path, PathBuf};
use std::{fs, io};

use base_fs::{FileError, FileLock};
use serde::Deserialize;
use supervisor_runtime::config::{ConfigError, Document};

use crate::local::cluster_name::ClusterName;
use crate::local::manifest::{FORMAT_VERSION, Manifest};
use crate::local::paths::{LOCK, MANIFEST, PURGED, StatePaths};
use crate::local::plan::Plan;
use crate::local::values::Values;

/// A locked state directory. Dropping it releases the lock.
#[derive(Debug)]
pub struct StateDirectory {
    paths: StatePaths,
    manifest: Option<Manifest>,
    _lock: FileLock,
}

/// A state directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The control plane does not exist.
    #[error("there is no control plane {name} in {}; create one with `{}`", paths.root().display(), paths.command("up"))]
    Absent {
        /// The state directory.
        paths: StatePaths,
        /// The requested name.
        name: ClusterName,
    },
    /// The directory holds unrelated files.
    #[error("{} is not empty and not a state directory of pilothouse; use another --state-dir", root.display())]
    Foreign {
        /// The directory.
        root: PathBuf,
    },
    /// The directory belongs to a control plane with another name.
    #[error("{} belongs to the control plane {found}, not {requested}; use --name {found} or another --state-dir", root.display())]
    OtherName {
        /// The directory.
        root: PathBuf,
        /// The name in the manifest.
        found: String,
        /// The requested name.
        requested: ClusterName,
    },
    /// The directory has another format version.
    #[error(
        "{} has format version {found}, but this pilothouse supports {FORMAT_VERSION}; use the pilothouse that created it",
        root.display()
    )]
    OtherFormat {
        /// The directory.
        root: PathBuf,
        /// The format version in the manifest.
        found: u32,
    },
    /// The manifest has a value that this version does not know.
    #[error("{} has values that this pilothouse cannot read; use the pilothouse that wrote it, or remove them from the file", path.display())]
    OtherValues {
        /// The manifest.
        path: PathBuf,
        /// Names the key.
        source: ConfigError,
    },
    /// The manifest cannot be parsed.
    #[error(
        "{} is damaged; restore it from a copy, or delete the state directory and lose the control plane's data",
        path.display()
    )]
    Damaged {
        /// The manifest.
        path: PathBuf,
        /// The parse error.
        source: serde_json::Error,
    },
    /// Another process holds the lock.
    #[error("the control plane is already running{}; inspect it with `{}`, or stop it with `{}`",
        holder.map_or_else(String::new, |pid| format!(" (pilothouse has process id {pid})")),
        paths.command("status"), paths.command("down"))]
    Running {
        /// The state directory.
        paths: StatePaths,
        /// The process ID of the lock holder.
        holder: Option<u32>,
    },
    /// A file operation failed.
    #[error("cannot use the state directory {}; make it accessible or use another --state-dir", root.display())]
    Unusable {
        /// The directory.
        root: PathBuf,
        /// The cause.
        source: FileError,
    },
    /// A purge failed partway. It can be repeated.
    #[error("cannot remove {}; remove it manually", path.display())]
    Removal {
        /// The file or directory that could not be removed.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

impl StateDirectory {
    /// Locks the state directory, creating it if necessary. Finishes an interrupted purge.
    pub fn open_or_create(paths: StatePaths, name: &ClusterName) -> Result<Self, StateError> {
        reject_foreign(&paths)?;
        let unusable = |source| StateError::Unusable { root: paths.root().to_owned(), source };
        base_fs::create_private_directory(paths.root()).map_err(unusable)?;
        let lock = lock(&paths)?;
        let manifest = match read_manifest(&paths, name) {
            // A manifest next to a purge marker was restored from a backup, so the data stays.
            Ok(manifest) => Some(manifest),
            Err(StateError::Absent { .. }) => {
                if paths.purged().exists() {
                    clear(&paths)?;
                }
                None
            }
            Err(error) => return Err(error),
        };
        Ok(Self { paths, manifest, _lock: lock })
    }

    /// Locks the state directory of an existing control plane.
    pub fn open(paths: StatePaths, name: &ClusterName) -> Result<Self, StateError> {
        let manifest = read_manifest(&paths, name)?;
        let lock = lock(&paths)?;
        Ok(Self { paths, manifest: Some(manifest), _lock: lock })
    }

    /// The manifest, or `None` in a new directory.
    pub fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref()
    }

    /// The paths in the directory.
    pub(crate) fn paths(&self) -> &StatePaths {
        &self.paths
    }

    /// Replaces the manifest atomically.
    pub fn record(&mut self, manifest: Manifest) -> Result<(), StateError> {
        let path = self.paths.manifest();
        let mut text = serde_json::to_vec_pretty(&manifest)
            .map_err(|source| StateError::Damaged { path: path.clone(), source })?;
        text.push(b'\n');
        base_fs::write_private(&path, &text)
            .map_err(|source| StateError::Unusable { root: self.paths.root().to_owned(), source })?;
        self.manifest = Some(manifest);
        Ok(())
    }

    /// Removes the directory. If this is interrupted, the next `open_or_create` finishes the removal.
    pub fn remove(self) -> Result<(), StateError> {
        self.begin_removal()?;
        clear(&self.paths)?;
        // The empty directory stays if it is a mount point, if its parent is read-only, or if another
        // `up` has just started in it.
        let _ = fs::remove_file(self.paths.lock()).and_then(|()| fs::remove_dir(self.paths.root()));
        Ok(())
    }

    /// Renames the manifest. This one atomic step deletes the control plane.
    fn begin_removal(&self) -> Result<(), StateError> {
        let manifest = self.paths.manifest();
        let renamed = fs::rename(&manifest, self.paths.purged())
            .and_then(|()| fs::File::open(self.paths.root())?.sync_all());
        match renamed {
            // A first start that failed early has no manifest.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            renamed => renamed.map_err(|source| StateError::Removal { path: manifest, source }),
        }
    }
}

/// Removes everything except the lock file. The purge marker is removed last.
fn clear(paths: &StatePaths) -> Result<(), StateError> {
    let removal = |path: &Path, source| StateError::Removal { path: path.to_owned(), source };
    let entries = fs::read_dir(paths.root()).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mut entries = entries.map_err(|source| removal(paths.root(), source))?;
    entries.retain(|entry| entry.file_name() != LOCK);
    entries.sort_by_key(|entry| entry.file_name() == PURGED);
    for entry in entries {
        let path = entry.path();
        let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
        let removed = if is_directory { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.map_err(|source| removal(&path, source))?;
    }
    Ok(())
}

impl Plan {
    /// Reads the manifest and returns [`Plan::recorded`] for it.
    pub fn load(paths: &StatePaths, name: &ClusterName) -> Result<Self, StateError> {
        Ok(Self::recorded(&read_manifest(paths, name)?, paths))
    }
}

/// Reads the manifest without locking the directory.
pub(crate) fn read_manifest(paths: &StatePaths, name: &ClusterName) -> Result<Manifest, StateError> {
    let root = || paths.root().to_owned();
    let path = paths.manifest();
    let bytes = match base_fs::read_limited(&path, MAX_MANIFEST_BYTES) {
        Ok(bytes) => bytes,
        Err(error) if error.is_not_found() => {
            reject_foreign(paths)?;
            return Err(StateError::Absent { paths: paths.clone(), name: name.clone() });
        }
        Err(source) => return Err(StateError::Unusable { root: root(), source }),
    };
    let damaged = |source| StateError::Damaged { path: path.clone(), source };
    let head: ManifestHead = serde_json::from_slice(&bytes).map_err(damaged)?;
    if head.format_version != FORMAT_VERSION {
        return Err(StateError::OtherFormat { root: root(), found: head.format_version });
    }
    if head.name != name.as_str() {
        return Err(StateError::OtherName { root: root(), found: head.name, requested: name.clone() });
    }
    serde_json::from_slice(&bytes).map_err(|error| match rejected_values(&bytes) {
        Some(source) => StateError::OtherValues { path: path.clone(), source },
        None => damaged(error),
    })
}

/// Returns why the values in a manifest are invalid, if they are. A newer version adds keys without
/// a new format version, so an unknown key is not damage.
fn rejected_values(manifest: &[u8]) -> Option<ConfigError> {
    let fields: serde_json::Value = serde_json::from_slice(manifest).ok()?;
    Values::try_from(Document::deserialize(fields.pointer("/settings/values")?).ok()?).err()
}

/// Reads the manifests of the other control planes in the same parent directory, to avoid their
/// ports.
pub(crate) fn sibling_manifests(paths: &StatePaths) -> Vec<Manifest> {
    let Some(parent) = paths.root().parent() else { return Vec::new() };
    let Ok(entries) = fs::read_dir(parent) else { return Vec::new() };
    entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path != paths.root())
        .filter_map(|path| base_fs::read_limited(&path.join(MANIFEST), MAX_MANIFEST_BYTES).ok())
        .filter_map(|bytes| serde_json::from_slice(&bytes).ok())
        .collect()
}

/// The fields that every format version has, so that an unsupported version gets a clear error.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestHead {
    format_version: u32,
    name: String,
}

/// Largest manifest. A manifest holds the values, which Helm limits to 1 MiB. Indentation adds to that.
const MAX_MANIFEST_BYTES: u64 = 16 << 20;

fn lock(paths: &StatePaths) -> Result<FileLock, StateError> {
    FileLock::acquire(&paths.lock()).map_err(|error| match error {
        FileError::Locked { holder, .. } => StateError::Running { paths: paths.clone(), holder },
        source => StateError::Unusable { root: paths.root().to_owned(), source },
    })
}

/// Rejects a directory without a manifest, unless it is missing, empty, or holds only the files of a
/// first start that was killed before it wrote the manifest.
fn reject_foreign(paths: &StatePaths) -> Result<(), StateError> {
    if paths.manifest().exists() || paths.purged().exists() {
        return Ok(());
    }
    let Ok(entries) = fs::read_dir(paths.root()) else { return Ok(()) };
    let mut expected: Vec<PathBuf> = paths.initial_directories().to_vec();
    expected.push(paths.lock());
    let staged = format!(".{MANIFEST}");
    let foreign = entries.flatten().any(|entry| {
        !expected.contains(&entry.path()) && !entry.file_name().to_string_lossy().starts_with(&staged)
    });
    if foreign { Err(StateError::Foreign { root: paths.root().to_owned() }) } else { Ok(()) }
}

/// Returns the parent of the default state directories, if `XDG_STATE_HOME` or `HOME` is set.
pub(crate) fn state_root() -> Option<PathBuf> {
    let set = |variable| std::env::var_os(variable).and_then(|value| std::path::absolute(value).ok());
    Some(set("XDG_STATE_HOME").or_else(|| Some(set("HOME")?.join(".local/state")))?.join("pilothouse"))
}

#[cfg(test)]
mod tests;
