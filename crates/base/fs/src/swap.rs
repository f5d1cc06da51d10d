//! Atomic replacement of a directory, so that readers never see a missing or partial file.
//!
//! The old directory is removed immediately. Go programs watch its inode with fsnotify, which fires
//! only on that removal.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use nix::errno::Errno;

use crate::write::{commit, create_file, fill, sync_directory};
use crate::{FileError, staging};

/// Replaces `path` with a directory (0700) that contains exactly `files` (0600), given as
/// (name, content).
pub fn replace_directory(path: &Path, files: &[(String, Vec<u8>)]) -> Result<(), FileError> {
    let _lock = staging::begin(path)?;
    let staged = staging::fresh_name(path);

    let built = build(&staged, files).and_then(|()| exchange(&staged, path));
    // The staged name now holds the old directory, nothing, or the new one after a failure.
    let removed = match fs::remove_dir_all(&staged) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(FileError::io("remove the old directory", &staged, error))
        }
        _ => Ok(()),
    };

    built?;
    // The new directory is in place, so it is committed even if the old one remains.
    let committed = commit(path);
    removed.and(committed)
}

/// Atomically creates a directory (0700) with `files` (0600), unless `path` is a non-empty
/// directory. Returns whether it did. Of several concurrent callers, exactly one creates it.
pub fn create_directory_once(path: &Path, files: &[(String, Vec<u8>)]) -> Result<bool, FileError> {
    let _lock = staging::begin(path)?;
    if fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some()) {
        return Ok(false);
    }

    let staged = staging::fresh_name(path);
    let created = build(&staged, files).and_then(|()| {
        fs::rename(&staged, path).map_err(|error| FileError::io("create directory", path, error))
    });
    if created.is_err() {
        let _gone = fs::remove_dir_all(&staged);
    }
    created?;

    commit(path)?;
    Ok(true)
}

/// Creates the directory `staged` with `files`, and syncs it.
fn build(staged: &Path, files: &[(String, Vec<u8>)]) -> Result<(), FileError> {
    DirBuilder::new()
        .mode(0o700)
        .create(staged)
        .map_err(|error| FileError::io("create directory", staged, error))?;
    for (name, bytes) in files {
        let path = staged.join(name);
        create_file(&path, 0o600)
            .and_then(|file| fill(&file, bytes))
            .map_err(|error| FileError::io("write", &path, error))?;
    }
    sync_directory(staged)
}

/// Moves `staged` to `path`, atomically if the file system allows that.
fn exchange(staged: &Path, path: &Path) -> Result<(), FileError> {
    match rename_exchange(staged, path) {
        Ok(()) => Ok(()),
        // `path` does not exist yet, so there is nothing to exchange.
        Err(Errno::ENOENT) => fs::rename(staged, path).map_err(|error| FileError::io("replace", path, error)),
        // Some network file systems lack RENAME_EXCHANGE. There the path is briefly missing, but
        // never partially filled.
        Err(Errno::EINVAL | Errno::ENOSYS) => replace_in_two_steps(staged, path),
        Err(error) => Err(FileError::io("replace", path, error.into())),
    }
}

#[cfg(target_os = "linux")]
fn rename_exchange(staged: &Path, path: &Path) -> nix::Result<()> {
    use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};

    renameat2(AT_FDCWD, staged, AT_FDCWD, path, RenameFlags::RENAME_EXCHANGE)
}

/// Fails like Linux on a file system that cannot exchange paths.
#[cfg(not(target_os = "linux"))]
fn rename_exchange(_staged: &Path, path: &Path) -> nix::Result<()> {
    Err(if path.exists() { Errno::ENOSYS } else { Errno::ENOENT })
}

fn replace_in_two_steps(staged: &Path, path: &Path) -> Result<(), FileError> {
    let old = staging::fresh_name(path);
    fs::rename(path, &old)
        .and_then(|()| fs::rename(staged, path))
        .and_then(|()| fs::remove_dir_all(&old))
        .map_err(|error| FileError::io("replace", path, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fallback_replaces_the_directory_in_two_steps() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("leaf");
        replace_directory(&path, &[("tls.crt".into(), b"old".to_vec())]).unwrap();
        let staged = root.path().join("staged");
        build(&staged, &[("tls.crt".into(), b"new".to_vec())]).unwrap();

        replace_in_two_steps(&staged, &path).unwrap();

        assert_eq!(fs::read(path.join("tls.crt")).unwrap(), b"new");
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
    }
}
