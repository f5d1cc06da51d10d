//! Finds the mount that a path is on. It reads the mount table, because a volume may be on the same
//! device as its parent directory.

use std::fs;
use std::path::{Path, PathBuf};

const MOUNT_TABLE: &str = "/proc/self/mountinfo";

/// Returns whether `path` is on the mount of `/`, or would be if it were created. In a container, such a
/// path is on no volume. Returns `false` if the mount table cannot be read.
pub fn is_on_root_mount(path: &Path) -> bool {
    let Ok(path) = std::path::absolute(path) else { return false };
    let Some(existing) = path.ancestors().find_map(|it| it.canonicalize().ok()) else { return false };
    let Ok(table) = fs::read_to_string(MOUNT_TABLE) else { return false };

    !is_below_a_mount(&existing, &table)
}

/// Returns whether something is mounted at exactly `path`. Returns `false` if the path or the
/// mount table cannot be read.
pub(crate) fn is_mount_point(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else { return false };
    let Ok(table) = fs::read_to_string(MOUNT_TABLE) else { return false };

    mount_points(&table).any(|mounted| mounted == path)
}

fn is_below_a_mount(path: &Path, table: &str) -> bool {
    mount_points(table).any(|mounted| mounted != Path::new("/") && path.starts_with(mounted))
}

/// Returns the mount points in `table`. Each is the fifth field of its line, in which a space is
/// written in octal (proc(5)).
fn mount_points(table: &str) -> impl Iterator<Item = PathBuf> {
    let fields = table.lines().filter_map(|line| line.split(' ').nth(4));
    fields.map(|field| PathBuf::from(field.replace("\\040", " ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mount_point_and_what_is_below_it_are_on_a_volume() {
        let table = "1 0 0:1 / / rw - overlay overlay rw\n\
                     2 1 8:1 /pv-1 /var/lib/etcd/data rw - ext4 /dev/sda1 rw\n\
                     3 1 8:1 /pv-2 /my\\040data rw - ext4 /dev/sda1 rw\n";

        for path in ["/var/lib/etcd/data", "/var/lib/etcd/data/member", "/my data/etcd"] {
            assert!(is_below_a_mount(Path::new(path), table), "{path}");
        }
        for path in ["/", "/var/lib/etcd", "/var/lib/etcd/database"] {
            assert!(!is_below_a_mount(Path::new(path), table), "{path}");
        }
    }
}
