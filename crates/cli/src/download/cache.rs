//! Installs a release into the cache, with one directory of binaries for each release.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use base_fs::{FileError, FileLock};
use flate2::read::GzDecoder;
use futures_util::future::try_join_all;

use crate::download::client::Client;
use crate::download::release::{Artifact, ETCD_BINARIES, KUBERNETES_BINARIES, Mirror, Release};

/// The longest wait for another process that downloads the same release. It allows for 400 MB at
/// 1 Mbit/s.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3600);
const CANNOT_WRITE: &str = "cannot write to the download cache; free disk space or set PILOTHOUSE_CACHE";

/// Returns `$PILOTHOUSE_CACHE/downloads`, or else `pilothouse/downloads` in the XDG cache directory.
pub(crate) fn cache_directory() -> Result<PathBuf> {
    let variable = |name| std::env::var_os(name).and_then(|path| std::path::absolute(path).ok());
    variable("PILOTHOUSE_CACHE")
        .or_else(|| variable("XDG_CACHE_HOME").map(|cache| cache.join("pilothouse")))
        .or_else(|| variable("HOME").map(|home| home.join(".cache/pilothouse")))
        .map(|cache| cache.join("downloads"))
        .context("cannot locate the download cache; set PILOTHOUSE_CACHE, XDG_CACHE_HOME or HOME")
}

/// A request to download one release.
#[derive(Debug, Clone)]
pub struct Download {
    /// The versions to download.
    pub release: Release,
    /// Replaces the official hosts.
    pub mirror: Option<Mirror>,
    /// The cache, usually `cache_directory`.
    pub cache: PathBuf,
    /// Receives a line of text for each step.
    pub report: fn(&str),
}

impl Download {
    /// The directory that holds the binaries after `run` has succeeded.
    pub fn directory(&self) -> PathBuf {
        self.cache.join(self.release.directory_name())
    }

    /// Downloads the release unless it is cached. A terminal on stderr shows progress bars.
    ///
    /// A cache hit sends no request. Dropping the future removes the files downloaded so far.
    pub async fn run(&self) -> Result<()> {
        if self.is_cached() {
            return Ok(());
        }

        let _lock = self.lock().await.context(CANNOT_WRITE)?;
        // Another process may have finished the download while this one waited for the lock.
        if self.is_cached() {
            return Ok(());
        }

        let mirror = self.mirror.as_ref();
        let client = Client::new(mirror)?;
        let binaries = KUBERNETES_BINARIES.map(|name| self.release.kubernetes_binary(name, mirror));
        let archive = self.release.etcd_archive(mirror);
        (self.report)(&format!("Downloading {} to {}.", self.release, self.cache.display()));

        // Fetching all checksums first detects an unreachable host before any large transfer.
        let (checksums, archive_checksum) = tokio::try_join!(
            try_join_all(binaries.iter().map(|binary| client.fetch_checksum(binary))),
            client.fetch_checksum(&archive),
        )?;

        let staging = Staging::create(self.directory().with_added_extension("partial"))?;
        for (binary, checksum) in binaries.iter().zip(&checksums) {
            let content = self.fetch(&client, binary, checksum).await?;
            staging.add(&binary.name, &mut content.as_slice())?;
        }
        staging.unpack_etcd(&self.fetch(&client, &archive, &archive_checksum).await?, &archive.url)?;

        // An incomplete directory would block the rename. It exists if a user has deleted a binary.
        remove_directory(&self.directory())?;
        fs::rename(&staging.0, self.directory()).with_context(|| cannot_update(&self.directory()))
    }

    async fn fetch(&self, client: &Client, file: &Artifact, checksum: &str) -> Result<Vec<u8>> {
        let content = client.fetch_verified(file, checksum).await?;
        let size = indicatif::HumanBytes(content.len() as u64);
        (self.report)(&format!("{}: downloaded and verified ({size})", file.name));
        Ok(content)
    }

    fn is_cached(&self) -> bool {
        let directory = self.directory();
        KUBERNETES_BINARIES.iter().chain(&ETCD_BINARIES).all(|name| directory.join(name).is_file())
    }

    /// Takes the lock of this release. Reports the wait if another process holds it.
    async fn lock(&self) -> Result<FileLock, FileError> {
        base_fs::create_private_directory(&self.cache)?;
        let path = self.directory().with_added_extension("lock");
        match FileLock::acquire(&path) {
            Err(FileError::Locked { .. }) => {
                (self.report)(&format!("Waiting for another process to download {}.", self.release));
                FileLock::acquire_within(&path, LOCK_TIMEOUT).await
            }
            result => result,
        }
    }
}

/// The directory in which a release is assembled. It is removed on drop unless it was renamed.
struct Staging(PathBuf);

impl Staging {
    fn create(path: PathBuf) -> Result<Self> {
        // A killed process leaves its staging directory behind.
        remove_directory(&path)?;
        base_fs::create_private_directory(&path).context(CANNOT_WRITE)?;
        Ok(Self(path))
    }

    fn add(&self, name: &str, content: &mut dyn Read) -> Result<()> {
        let path = self.0.join(name);
        base_fs::copy_private(&path, content).context(CANNOT_WRITE)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).with_context(|| cannot_update(&path))
    }

    /// Extracts the etcd binaries by file name. Paths from the archive are never used for writing.
    fn unpack_etcd(&self, archive: &[u8], url: &str) -> Result<()> {
        let invalid = || format!("cannot unpack {url}; check --mirror");
        for entry in tar::Archive::new(GzDecoder::new(archive)).entries().with_context(invalid)? {
            let mut entry = entry.with_context(invalid)?;
            let path = entry.path().with_context(invalid)?.into_owned();
            if let Some(name) = ETCD_BINARIES.into_iter().find(|name| path.ends_with(name))
                && entry.header().entry_type().is_file()
            {
                self.add(name, &mut entry)?;
            }
        }

        match ETCD_BINARIES.into_iter().find(|name| !self.0.join(name).is_file()) {
            Some(name) => Err(anyhow!("the archive does not contain {name}").context(invalid())),
            None => Ok(()),
        }
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // If this fails, the next download removes the directory.
        let _ = remove_directory(&self.0);
    }
}

/// Removes a directory with its content, if it exists.
fn remove_directory(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => Err(source).context(cannot_update(path)),
        _ => Ok(()),
    }
}

fn cannot_update(path: &Path) -> String {
    format!("cannot update {} in the download cache; remove it or set PILOTHOUSE_CACHE", path.display())
}
