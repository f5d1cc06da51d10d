//! Size-limited reads, and permission checks for secrets.

use std::fs::{File, Metadata};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::FileError;

/// Reads a file of at most `limit` bytes.
pub fn read_limited(path: &Path, limit: u64) -> Result<Vec<u8>, FileError> {
    let file = open(path)?;
    read_opened(&file, path, limit)
}

/// Reads a secret of at most `limit` bytes. Fails if the group or other users have access.
pub fn read_private(path: &Path, limit: u64) -> Result<Vec<u8>, FileError> {
    let file = open(path)?;
    let metadata = file.metadata().map_err(|error| FileError::io("inspect", path, error))?;
    // Reading a directory fails with the better error.
    if !metadata.is_dir() {
        check_private(path, &metadata, 0o600)?;
    }
    read_opened(&file, path, limit)
}

/// Reads a secret that the kubelet may have mounted.
///
/// The kubelet chooses mode 0600, 0640 or 0644 from the Pod's user ID and `fsGroup`
/// (`pkg/volume/projected`), so its files skip the permission check. They are recognized by their
/// symbolic link into `..data`. Any other file is read with [`read_private`].
pub fn read_mounted_secret(path: &Path, limit: u64) -> Result<Vec<u8>, FileError> {
    let by_kubelet = path.read_link().is_ok_and(|target| target.starts_with("..data"));
    if by_kubelet { read_limited(path, limit) } else { read_private(path, limit) }
}

/// Fails if the group or other users have access to the file or directory.
pub fn ensure_private(path: &Path) -> Result<(), FileError> {
    let metadata = path.metadata().map_err(|error| FileError::io("inspect", path, error))?;
    check_private(path, &metadata, if metadata.is_dir() { 0o700 } else { 0o600 })
}

fn open(path: &Path) -> Result<File, FileError> {
    File::open(path).map_err(|error| FileError::io("open", path, error))
}

fn read_opened(file: &File, path: &Path, limit: u64) -> Result<Vec<u8>, FileError> {
    // An empty buffer would grow from 32 bytes, with one system call per step.
    let mut content = Vec::with_capacity(4096);
    // One more byte tells a file that is too large from one of exactly `limit` bytes.
    file.take(limit.saturating_add(1))
        .read_to_end(&mut content)
        .map_err(|error| FileError::io("read", path, error))?;
    if content.len() as u64 > limit {
        return Err(FileError::TooLarge { path: path.to_owned(), limit });
    }
    Ok(content)
}

/// Fails if the group or other users have access. `wanted` is the mode that the error recommends.
#[expect(clippy::verbose_bit_mask, reason = "permission bits are read in octal")]
fn check_private(path: &Path, metadata: &Metadata, wanted: u32) -> Result<(), FileError> {
    let mode = metadata.permissions().mode() & 0o7777;
    if mode & 0o077 == 0 { Ok(()) } else { Err(FileError::Exposed { path: path.to_owned(), mode, wanted }) }
}
