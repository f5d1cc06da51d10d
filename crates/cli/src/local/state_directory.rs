//! Creates, locks, reads and removes a state directory and its manifest.
//!
//! A directory that holds other files is never modified.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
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

impl StateDirectory {
    /// Locks the state directory, creating it if necessary. Finishes an interrupted purge.
    pub fn open_or_create(paths: StatePaths, name: &ClusterName) -> Result<Self> {
        reject_foreign(&paths)?;
        base_fs::create_private_directory(paths.root()).with_context(|| unusable(&paths))?;
        let lock = lock(&paths)?;
        let manifest = find_manifest(&paths, name)?;

        // A purge marker without a manifest means that a purge, a restore or an import was
        // interrupted. With a manifest, the restore or import has finished, so the data stays.
        if manifest.is_none() && paths.purged().exists() {
            clear(&paths)?;
        }
        Ok(Self { paths, manifest, _lock: lock })
    }

    /// Locks the state directory of an existing control plane.
    pub fn open(paths: StatePaths, name: &ClusterName) -> Result<Self> {
        let manifest = read_manifest(&paths, name)?;
        let lock = lock(&paths)?;
        Ok(Self { paths, manifest: Some(manifest), _lock: lock })
    }

    /// The manifest, or `None` in a new directory.
    pub fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref()
    }

    pub(crate) fn paths(&self) -> &StatePaths {
        &self.paths
    }

    /// Replaces the manifest atomically.
    pub fn record(&mut self, manifest: Manifest) -> Result<()> {
        let path = self.paths.manifest();
        let mut text = serde_json::to_vec_pretty(&manifest).with_context(|| damaged(&path))?;
        text.push(b'\n');
        base_fs::write_private(&path, &text).with_context(|| unusable(&self.paths))?;
        self.manifest = Some(manifest);
        Ok(())
    }

    /// Removes the directory. If this is interrupted, the next `open_or_create` finishes the removal.
    pub fn remove(self) -> Result<()> {
        self.begin_removal()?;
        clear(&self.paths)?;

        // The empty directory stays if it is a mount point, if its parent is read-only, or if another
        // `up` has just started in it.
        let _ = fs::remove_file(self.paths.lock()).and_then(|()| fs::remove_dir(self.paths.root()));
        Ok(())
    }

    /// Renames the manifest to the purge marker. This one atomic step deletes the control plane.
    fn begin_removal(&self) -> Result<()> {
        let manifest = self.paths.manifest();
        let renamed = fs::rename(&manifest, self.paths.purged())
            .and_then(|()| fs::File::open(self.paths.root())?.sync_all());
        match renamed {
            // A first start that failed early has no manifest.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            renamed => renamed.with_context(|| cannot_remove(&manifest)),
        }
    }
}

/// Removes everything except the lock file.
fn clear(paths: &StatePaths) -> Result<()> {
    let listed = fs::read_dir(paths.root()).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mut entries = listed.with_context(|| cannot_remove(paths.root()))?;
    entries.retain(|entry| entry.file_name() != LOCK);
    // The purge marker goes last, so that the next `open_or_create` finishes an interrupted removal.
    entries.sort_by_key(|entry| entry.file_name() == PURGED);

    for entry in entries {
        let path = entry.path();
        let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
        let removed = if is_directory { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.with_context(|| cannot_remove(&path))?;
    }
    Ok(())
}

impl Plan {
    /// Reads the manifest and returns [`Plan::recorded`] for it.
    pub fn load(paths: &StatePaths, name: &ClusterName) -> Result<Self> {
        Ok(Self::recorded(&read_manifest(paths, name)?, paths))
    }
}

/// Reads the manifest without locking the directory.
pub(crate) fn read_manifest(paths: &StatePaths, name: &ClusterName) -> Result<Manifest> {
    find_manifest(paths, name)?.with_context(|| {
        format!(
            "there is no control plane {name} in {}; create one with `{}`",
            paths.root().display(),
            paths.command("up")
        )
    })
}

/// Like [`read_manifest`], but returns `None` if the control plane does not exist.
pub(crate) fn find_manifest(paths: &StatePaths, name: &ClusterName) -> Result<Option<Manifest>> {
    let root = paths.root().display();
    let path = paths.manifest();
    let bytes = match base_fs::read_limited(&path, MAX_MANIFEST_BYTES) {
        Ok(bytes) => bytes,
        Err(error) if error.is_not_found() => {
            reject_foreign(paths)?;
            return Ok(None);
        }
        Err(source) => return Err(source).context(unusable(paths)),
    };

    let head: ManifestHead = serde_json::from_slice(&bytes).with_context(|| damaged(&path))?;
    if head.format_version != FORMAT_VERSION {
        bail!(
            "{root} has format version {}, but this pilothouse supports {FORMAT_VERSION}; use the \
             pilothouse that created it",
            head.format_version
        );
    }
    if head.name != name.as_str() {
        let found = head.name;
        bail!(
            "{root} belongs to the control plane {found}, not {name}; use --name {found} or another \
             --state-dir"
        );
    }

    let mut fields = serde_json::from_slice(&bytes).with_context(|| damaged(&path))?;
    convert_retentions(&mut fields);
    Manifest::deserialize(&fields).map(Some).map_err(|error| match rejected_values(&fields) {
        Some(source) => anyhow!(source).context(format!(
            "{} has values that this pilothouse cannot read; use the pilothouse that wrote it, or \
             remove them from the file",
            path.display()
        )),
        None => anyhow!(error).context(damaged(&path)),
    })
}

/// Rewrites saved retentions such as `90m` to `0h90m`. New values reject minutes alone, but format 2 allows them.
fn convert_retentions(manifest: &mut serde_json::Value) {
    for key in ["backup/retention", "certificateAuthority/rotation/encryptionKeyRetention"] {
        if let Some(serde_json::Value::String(text)) =
            manifest.pointer_mut(&format!("/settings/values/{key}"))
            && text.strip_suffix('m').is_some_and(|minutes| minutes.parse::<u64>().is_ok())
        {
            text.insert_str(0, "0h");
        }
    }
}

/// Returns why the values in a manifest are invalid, if they are. A newer version adds keys without
/// a new format version, so an unknown key is not damage.
fn rejected_values(fields: &serde_json::Value) -> Option<ConfigError> {
    let values = Document::deserialize(fields.pointer("/settings/values")?).ok()?;
    Values::try_from(values).err()
}

/// Reads the manifests of the other control planes in the same parent directory, to avoid their
/// ports. Skips whatever is unreadable, because the parent can hold anything.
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

fn lock(paths: &StatePaths) -> Result<FileLock> {
    FileLock::acquire(&paths.lock()).map_err(|error| match error {
        FileError::Locked { holder, .. } => anyhow!(
            "the control plane is already running{}; inspect it with `{}`, or stop it with `{}`",
            holder.map_or_else(String::new, |pid| format!(" (pilothouse has process id {pid})")),
            paths.command("status"),
            paths.command("down")
        ),
        source => anyhow!(source).context(unusable(paths)),
    })
}

/// Rejects a directory without a manifest, unless it is missing, empty, or holds only the files of a
/// first start that was killed before it wrote the manifest.
fn reject_foreign(paths: &StatePaths) -> Result<()> {
    if paths.manifest().exists() || paths.purged().exists() {
        return Ok(());
    }

    // The directory is usually missing. If it is unusable, a later step reports that.
    let Ok(entries) = fs::read_dir(paths.root()) else { return Ok(()) };
    let mut expected: Vec<PathBuf> = paths.initial_directories().to_vec();
    expected.push(paths.lock());
    // An atomic write of the manifest begins with a temporary file that has this prefix.
    let staged = format!(".{MANIFEST}");
    let foreign = entries.flatten().any(|entry| {
        !expected.contains(&entry.path()) && !entry.file_name().to_string_lossy().starts_with(&staged)
    });

    ensure!(
        !foreign,
        "{} is not empty and not a state directory of pilothouse; use another --state-dir",
        paths.root().display()
    );
    Ok(())
}

fn unusable(paths: &StatePaths) -> String {
    format!(
        "cannot use the state directory {}; make it accessible or use another --state-dir",
        paths.root().display()
    )
}

fn damaged(manifest: &Path) -> String {
    format!(
        "{} is damaged; restore it from a copy, or delete the state directory and lose the \
         control plane's data",
        manifest.display()
    )
}

fn cannot_remove(path: &Path) -> String {
    format!("cannot remove {}; remove it manually", path.display())
}

/// Returns the parent of the default state directories, if `XDG_STATE_HOME` or `HOME` is set.
pub(crate) fn state_root() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).and_then(|value| std::path::absolute(value).ok());
    let state_home = match variable("XDG_STATE_HOME") {
        Some(directory) => directory,
        None => variable("HOME")?.join(".local/state"),
    };
    Some(state_home.join("pilothouse"))
}

#[cfg(test)]
mod tests;
