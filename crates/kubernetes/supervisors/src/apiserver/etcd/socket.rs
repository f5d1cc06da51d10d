//! The Unix socket on which kube-apiserver reaches a proxy to etcd.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tokio::net::UnixListener;

/// The longest path that fits into the address of a socket.
const MAX_PATH_BYTES: usize = 107;

/// The place of a socket.
#[derive(Debug)]
pub(super) struct Socket {
    /// The path for kube-apiserver.
    pub(super) path: PathBuf,
    /// Keeps that path valid if it leads through this descriptor.
    _directory: File,
}

impl Socket {
    /// Listens in the private `directory`, and replaces the socket of an earlier supervisor.
    pub(super) fn listen(directory: &Path, name: &str) -> io::Result<(Self, UnixListener)> {
        let direct = directory.join(name);
        base_fs::remove_file(&direct).map_err(io::Error::other)?;

        // The state directory of `pilothouse up` can be anywhere.
        let directory = File::open(directory)?;
        let path = if fits_into_flags(&direct) {
            direct
        } else {
            PathBuf::from(format!("/proc/{}/fd/{}/{name}", std::process::id(), directory.as_raw_fd()))
        };

        let listener = UnixListener::bind(&path)?;
        std::fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        Ok((Self { path, _directory: directory }, listener))
    }
}

/// Returns whether `path` is short enough, and means the same in a URL and in a list of URLs.
fn fits_into_flags(path: &Path) -> bool {
    let bytes = path.as_os_str().as_encoded_bytes();
    let is_plain = bytes.iter().all(|it| it.is_ascii_alphanumeric() || b"/._-".contains(it));
    path.is_absolute() && is_plain && bytes.len() <= MAX_PATH_BYTES
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn any_directory_works_and_only_its_owner_may_connect() {
        let root = tempfile::tempdir().unwrap();
        for name in ["short", "a,b #1", &"long".repeat(50)] {
            let directory = root.path().join(name);
            std::fs::create_dir(&directory).unwrap();
            drop(Socket::listen(&directory, "etcd.sock").unwrap());

            let (socket, _listener) = Socket::listen(&directory, "etcd.sock").unwrap();
            assert!(fits_into_flags(&socket.path), "{socket:?}");
            UnixStream::connect(&socket.path).await.unwrap();
            let mode = directory.join("etcd.sock").metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
    }
}
