//! Atomic file replacement: write a temporary file, sync it, rename it and sync the directory.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use crate::mounts::is_mount_point;
use crate::{FileError, staging};

/// The size of each write of a copy.
const COPY_BUFFER_BYTES: usize = 256 << 10;
/// A copy starts a sync after this many bytes.
const SYNC_BYTES: u64 = 32 << 20;

/// Atomically replaces a file, with mode 0600.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    replace_file(path, bytes, 0o600)
}

/// Atomically replaces a file with the content of `source`, with mode 0600. Returns the size in
/// bytes.
///
/// `source` may be slow, so the directory is not locked during the copy. The caller must be the
/// only writer of `path`.
pub fn copy_private(path: &Path, source: &mut dyn Read) -> Result<u64, FileError> {
    // Removes what crashed writers have left, and releases the lock at once.
    drop(staging::begin(path)?);

    let staged = staging::fresh_name(path);
    let copied = create_file(&staged, 0o600)
        .and_then(|file| {
            let size = copy_while_syncing(source, &file)?;
            file.sync_all()?;
            fs::rename(&staged, path).map(|()| size)
        })
        .map_err(|error| FileError::io("write", path, error));
    if copied.is_err() {
        let _gone = fs::remove_file(&staged);
    }

    let size = copied?;
    commit(path).map(|()| size)
}

/// Copies `source` into `file`, and returns the size in bytes. A second thread syncs the file
/// meanwhile, because Linux would otherwise leave gigabytes to the final sync.
fn copy_while_syncing(source: &mut dyn Read, file: &File) -> io::Result<u64> {
    std::thread::scope(|scope| {
        let (request_sync, requests) = std::sync::mpsc::sync_channel(1);
        let sync = move || requests.iter().try_for_each(|()| file.sync_data());
        let syncer = std::thread::Builder::new().spawn_scoped(scope, sync)?;

        let mut output = BufWriter::with_capacity(COPY_BUFFER_BYTES, file);
        let mut size = 0;
        loop {
            let copied = io::copy(&mut source.take(SYNC_BYTES), &mut output)?;
            size += copied;
            if copied < SYNC_BYTES {
                break;
            }
            let _already_requested = request_sync.try_send(());
        }

        output.flush()?;
        drop(request_sync);
        // Linux reports a failed write to only one sync, so the caller's final sync would miss an
        // error that the thread has received.
        syncer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        Ok(size)
    })
}

/// Atomically replaces a file, with mode 0644.
pub fn write_public(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    replace_file(path, bytes, 0o644)
}

/// Removes a file and syncs its directory. Succeeds if the file does not exist.
pub fn remove_file(path: &Path) -> Result<(), FileError> {
    match fs::remove_file(path) {
        Ok(()) => commit(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(FileError::io("remove", path, error)),
    }
}

/// Creates a directory and its parents with mode 0700. An existing directory is set to 0700.
pub fn create_private_directory(path: &Path) -> Result<(), FileError> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|error| FileError::io("create directory", path, error))?;

    let metadata = path.metadata().map_err(|error| FileError::io("inspect", path, error))?;
    if metadata.permissions().mode() & 0o777 != 0o700 {
        fs::set_permissions(path, fs::Permissions::from_mode(0o700))
            .map_err(|error| FileError::io("make private", path, error))?;
    }
    Ok(())
}

/// Like [`create_private_directory`], but leaves a mount point unchanged if another user owns it.
///
/// The kubelet's volumes belong to root and are open to a group or to all users, but only inside
/// their own Pod.
pub fn prepare_volume_directory(path: &Path) -> Result<(), FileError> {
    let foreign = path.metadata().is_ok_and(|metadata| metadata.uid() != nix::unistd::geteuid().as_raw());
    if foreign && is_mount_point(path) { Ok(()) } else { create_private_directory(path) }
}

fn replace_file(path: &Path, bytes: &[u8], mode: u32) -> Result<(), FileError> {
    let _lock = staging::begin(path)?;
    let staged = staging::fresh_name(path);
    let renamed = create_file(&staged, mode)
        .and_then(|file| fill(&file, bytes))
        .and_then(|()| fs::rename(&staged, path))
        .map_err(|error| FileError::io("write", path, error));
    if renamed.is_err() {
        let _gone = fs::remove_file(&staged);
    }

    renamed?;
    commit(path)
}

/// Creates a new file with exactly `mode`, regardless of the umask.
pub(crate) fn create_file(path: &Path, mode: u32) -> io::Result<File> {
    let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    file.set_permissions(fs::Permissions::from_mode(mode))?;
    Ok(file)
}

/// Writes `bytes` and syncs the file.
pub(crate) fn fill(mut file: &File, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    file.sync_all()
}

/// Announces that `path` was replaced or removed, and makes that durable.
pub(crate) fn commit(path: &Path) -> Result<(), FileError> {
    crate::watch::announce_change();
    sync_directory(staging::parent(path))
}

pub(crate) fn sync_directory(path: &Path) -> Result<(), FileError> {
    File::open(path)
        .and_then(|directory| directory.sync_all())
        .map_err(|error| FileError::io("sync", path, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_is_atomic_and_private() {
        struct Breaks;
        impl Read for Breaks {
            fn read(&mut self, _buffer: &mut [u8]) -> io::Result<usize> {
                Err(io::Error::other("broken"))
            }
        }

        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("copy");

        copy_private(&path, &mut b"half".chain(Breaks)).unwrap_err();
        assert!(!path.exists());

        assert_eq!(copy_private(&path, &mut &b"whole"[..]).unwrap(), 5);
        assert_eq!(fs::read(&path).unwrap(), b"whole");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn copy_does_not_block_other_writers_in_the_directory() {
        struct LocksDirectory<'a>(&'a Path);
        impl Read for LocksDirectory<'_> {
            fn read(&mut self, _buffer: &mut [u8]) -> io::Result<usize> {
                // Another writer would wait for this lock.
                File::open(self.0)?.try_lock()?;
                Ok(0)
            }
        }

        let root = tempfile::tempdir().unwrap();
        copy_private(&root.path().join("copy"), &mut LocksDirectory(root.path())).unwrap();
    }

    #[test]
    fn mount_points_are_detected() {
        assert!(is_mount_point(Path::new("/proc")));
        assert!(is_mount_point(Path::new("/proc/self/../../proc/.")));
        assert!(!is_mount_point(Path::new("/proc/self")));
        assert!(!is_mount_point(Path::new("/does-not-exist")));
    }

    #[test]
    fn an_owned_volume_directory_is_made_private() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("volume");
        for _ in 0..2 {
            prepare_volume_directory(&path).unwrap();
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o700);
            fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).unwrap();
        }
    }

    #[test]
    fn a_copy_continues_after_a_sync() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("copy");
        let mut source = io::repeat(1).take(SYNC_BYTES).chain(&b"end"[..]);
        assert_eq!(copy_private(&path, &mut source).unwrap(), SYNC_BYTES + 3);
        assert_eq!(&fs::read(path).unwrap()[SYNC_BYTES as usize..], b"end");
    }
}
