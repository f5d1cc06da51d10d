//! Temporary files and directories that are built next to their target and then renamed.
//!
//! Writers lock the parent directory. A staged entry that exists when the lock is acquired is
//! therefore left over from a crash.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::FileError;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// Separates the target's name from the sequence number in a staged name.
const MARK: &str = ".staged-";

/// Returns the directory that contains `path`.
pub(crate) fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Locks the parent directory of `target` and removes the leftovers of crashed writers. Blocks
/// while another writer holds the lock, which lasts for one write. Dropping the returned file
/// releases the lock.
pub(crate) fn begin(target: &Path) -> Result<File, FileError> {
    let directory = parent(target);
    let lock = File::open(directory)
        .and_then(|opened| opened.lock().map(|()| opened))
        .map_err(|error| FileError::io("write into", directory, error))?;
    remove_leftovers(target);
    Ok(lock)
}

/// Returns a temporary name next to `target`. The name is unique while the caller holds the lock or
/// is the only writer of `target`.
pub(crate) fn fresh_name(target: &Path) -> PathBuf {
    let mut name = prefix(target);
    name.push(NEXT.fetch_add(1, Ordering::Relaxed).to_string());
    parent(target).join(name)
}

/// Removes the staged entries of `target`.
///
/// Ignores errors, because the write that follows runs into the same ones and reports them.
fn remove_leftovers(target: &Path) {
    let prefix = prefix(target);
    let Ok(entries) = fs::read_dir(parent(target)) else { return };
    for entry in entries.flatten() {
        if entry.file_name().as_encoded_bytes().starts_with(prefix.as_encoded_bytes()) {
            let path = entry.path();
            let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
            let _gone = if is_directory { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        }
    }
}

/// The start of every staged name of `target`: `.NAME.staged-`.
fn prefix(target: &Path) -> OsString {
    let mut name = OsString::from(".");
    name.push(target.file_name().unwrap_or_default());
    name.push(MARK);
    name
}
