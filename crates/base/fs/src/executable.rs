//! Installs the running binary into a shared volume. An init container uses this to add the
//! supervisor to an unmodified upstream image.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::FileError;

/// Atomically copies the running binary to `directory/name` with mode 0755. Returns that path.
pub fn install_running_binary(directory: &Path, name: &str) -> Result<PathBuf, FileError> {
    let target = directory.join(name);
    let unfinished = directory.join(format!(".{name}.{}", std::process::id()));

    let copied = fs::copy("/proc/self/exe", &unfinished)
        .and_then(|_bytes| fs::set_permissions(&unfinished, fs::Permissions::from_mode(0o755)))
        .and_then(|()| fs::File::open(&unfinished)?.sync_all())
        .and_then(|()| fs::rename(&unfinished, &target));
    if let Err(error) = copied {
        // Cleanup is best effort. The caller needs the original error.
        let _ = fs::remove_file(&unfinished);
        return Err(FileError::io("install this binary as", &target, error));
    }
    Ok(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn installs_an_executable_copy() {
        let directory = tempfile::tempdir().unwrap();
        let target = install_running_binary(directory.path(), "some-supervisor").unwrap();
        assert_eq!(fs::read(&target).unwrap(), fs::read("/proc/self/exe").unwrap());
        assert_eq!(fs::metadata(&target).unwrap().permissions().mode() & 0o777, 0o755);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn error_names_the_missing_directory() {
        let error = install_running_binary(Path::new("/nonexistent-directory"), "x").unwrap_err();
        assert!(error.to_string().contains("/nonexistent-directory/x"), "{error}");
    }
}
