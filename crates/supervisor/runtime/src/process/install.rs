//! The subcommand `install`, with which an init container adds a supervisor to an unmodified image.

use std::path::Path;

use base_fs::{FileError, install_running_binary, read_limited, write_public};
use base_names::Component;

/// Largest hosts file, in bytes.
const MAX_HOSTS_SIZE: u64 = 1 << 20;

/// Copies the files that the Pod of `component` needs into `directory`.
pub(super) fn install(component: Component, directory: &Path) -> Result<(), FileError> {
    if component == Component::Etcd {
        copy_hosts_file(directory)?;
    }
    install_running_binary(directory, component.supervisor())?;
    Ok(())
}

/// Copies `/etc/hosts` into `directory`. If that file is unreadable, the copy is empty.
///
/// etcd's supervisor maintains entries in the hosts file, but only root can write the kubelet's
/// file. The Pod therefore mounts this copy in its place.
fn copy_hosts_file(directory: &Path) -> Result<(), FileError> {
    let hosts = read_limited(Path::new("/etc/hosts"), MAX_HOSTS_SIZE).unwrap_or_default();
    write_public(&directory.join("hosts"), &hosts)
}
