//! Tells the supervisor's files on a member's volume from the data of another etcd
//! (`docs/design/etcd.md#foreign-data`).

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// etcd's data directory. The names of quarantined and recovered copies start with it and a dot.
pub const DATA: &str = "member-data";
/// The write-ahead log, relative to a data directory.
pub const LOG: &str = "member/wal";
/// The supervisor's lock, which is the first file that it creates.
pub const LOCK: &str = "lock";
/// The directory in which a restore in place builds its data.
pub const RESTORE_IN_PLACE: &str = "restore-in-place";
/// The data directory of `etcd-supervisor preflight`.
pub const PREFLIGHT: &str = "preflight";
/// Directories of the file system: fragments from fsck, and the read-only snapshots of NFS servers.
const FILE_SYSTEM: [&str; 2] = ["lost+found", ".snapshot"];

/// A member must not start empty on a volume.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum ForeignData {
    /// The volume has a database or a write-ahead log that the supervisor would not use.
    #[error("found etcd data that the supervisor does not manage: {}", file.display())]
    Found {
        volume: PathBuf,
        /// The first such file.
        file: PathBuf,
    },
    /// A directory cannot be checked, for example because another user owns it.
    #[error("cannot list {}, which may hold etcd data", directory.display())]
    Unreadable { directory: PathBuf, source: io::Error },
}

impl ForeignData {
    /// What the operator can do.
    pub fn remedy(&self) -> String {
        match self {
            Self::Found { volume, .. } => format!(
                "to use the data, add the init container move-data with NEW={}, as in the guide \"Use the \
                 images in your own chart\"; to start without it, move it off the volume",
                volume.join(DATA).display()
            ),
            Self::Unreadable { .. } => {
                "let the supervisor's user read the directory, for example with the Pod's fsGroup".to_owned()
            }
        }
    }
}

/// Checks that `volume` has the member's own data, or no etcd data at all. Call it before the first
/// write to the volume. It blocks, changes nothing, and follows no symbolic links in its search.
pub fn check_for_foreign_data(volume: &Path) -> Result<(), ForeignData> {
    let has_own_data = list(&volume.join(DATA).join(LOG))?.iter().any(|entry| is_log(&entry.path));
    if has_own_data {
        return Ok(());
    }

    // The lock file shows that a supervisor has used this volume before.
    let was_locked = volume.join(LOCK).exists();
    let mut directories = vec![volume.to_owned()];
    while let Some(directory) = directories.pop() {
        for Entry { path, is_directory } in list(&directory)? {
            if is_directory {
                let is_skipped =
                    path.strip_prefix(volume).is_ok_and(|relative| is_known(relative, was_locked));
                if !is_skipped {
                    directories.push(path);
                }
            } else if is_log(&path) || path.ends_with("snap/db") {
                return Err(ForeignData::Found { volume: volume.to_owned(), file: path });
            }
        }
    }
    Ok(())
}

/// Whether `file` is a segment of a write-ahead log.
pub fn is_log(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "wal")
}

/// Whether a directory, relative to the volume, belongs to the supervisor or to the file system.
///
/// The supervisor deletes a data directory without a log, as the leftovers of a failed start. Those can
/// only be in `member`, and only if a supervisor has used the volume. Anything else was moved there.
fn is_known(directory: &Path, was_locked: bool) -> bool {
    let name = directory.to_string_lossy();
    match name.strip_prefix(DATA) {
        Some("/member") => was_locked,
        // A dot marks a quarantined or recovered copy.
        Some(suffix) => suffix.starts_with('.'),
        None => [RESTORE_IN_PLACE, PREFLIGHT].iter().chain(&FILE_SYSTEM).any(|known| *known == name),
    }
}

/// An entry of a directory. Entries sort by path.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    path: PathBuf,
    is_directory: bool,
}

/// Returns the sorted entries of `directory`. A missing directory counts as empty.
fn list(directory: &Path) -> Result<Vec<Entry>, ForeignData> {
    match sorted_entries(directory) {
        Ok(entries) => Ok(entries),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(Vec::new())
        }
        Err(source) => Err(ForeignData::Unreadable { directory: directory.to_owned(), source }),
    }
}

fn sorted_entries(directory: &Path) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        entries.push(Entry { path: entry.path(), is_directory: entry.file_type()?.is_dir() });
    }
    entries.sort();
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const SEGMENT: &str = "0000000000000000-0000000000000000.wal";

    /// A volume with these files. `*` stands for a segment of the log.
    fn volume(files: &[&str]) -> tempfile::TempDir {
        let volume = tempfile::tempdir().unwrap();
        for file in files {
            let path = volume.path().join(file.replace('*', SEGMENT));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            File::create(path).unwrap();
        }
        volume
    }

    fn found(files: &[&str]) -> Option<String> {
        let volume = volume(files);
        let error = check_for_foreign_data(volume.path()).err()?;
        let ForeignData::Found { file, .. } = error else { panic!("{error}") };
        Some(file.strip_prefix(volume.path()).unwrap().to_str().unwrap().replace(SEGMENT, "*"))
    }

    #[test]
    fn a_log_or_a_database_is_found_anywhere() {
        for file in [
            "member/wal/*",                // kubeadm
            "data/member/wal/*",           // Bitnami and CoreOS's operator
            "default.etcd/member/wal/*",   // etcd's default, and etcd-operator
            "new.etcd/member/wal/*",       // etcd-druid
            "server/db/etcd/member/wal/*", // k3s
            "member/snap/db",              // The log is on another volume.
            "*",                           // The database is on another volume.
            "restore/member/wal/*",
            "member-data2/member/wal/*",
            "data/preflight/member/wal/*",
            // Moved to the wrong place.
            "member-data/wal/*",
            "member-data/data/member/wal/*",
        ] {
            assert_eq!(found(&[file]).as_deref(), Some(file));
            assert_eq!(found(&[file, LOCK, "member-data.quarantine-removed-1/x"]).as_deref(), Some(file));
        }
    }

    #[test]
    fn a_database_without_its_log_is_a_leftover_only_after_a_supervisor_has_run() {
        let database = "member-data/member/snap/db";
        assert_eq!(found(&[database]).as_deref(), Some(database));
        assert_eq!(found(&[database, "member-data/member/wal.tmp/*", LOCK]), None);
    }

    #[test]
    fn snapshots_and_own_copies_stop_no_member() {
        let files = [
            "lost+found/#12/*",
            ".snapshot/hourly.0/member-data/member/wal/*",
            "snapshot.db",
            "backups/db",
            "restore/snapshot.db",
            "restore-in-place/data/member/wal/*",
            "member-data.quarantine-corrupt-1/member/wal/*",
            "member-data.recovered/member/wal/*",
            "preflight/member/wal/*",
        ];
        assert_eq!(found(&files), None);
        check_for_foreign_data(&volume(&[]).path().join("missing")).unwrap();
    }

    #[test]
    fn a_member_with_its_own_data_ignores_other_data() {
        assert_eq!(found(&["member-data/member/wal/*", "backup/member/wal/*"]), None);
    }

    #[test]
    fn the_link_that_the_guide_creates_is_no_data() {
        let volume = volume(&[LOCK, "member-data/member/snap/db"]);
        std::os::unix::fs::symlink("member-data/member", volume.path().join("member")).unwrap();
        check_for_foreign_data(volume.path()).unwrap();
    }

    #[test]
    fn an_unreadable_directory_may_hold_data_unless_it_is_lost_and_found() {
        for (name, is_accepted) in [("lost+found", true), ("member", false)] {
            let volume = volume(&[]);
            let directory = volume.path().join(name);
            fs::create_dir(&directory).unwrap();
            fs::set_permissions(volume.path(), Permissions::from_mode(0o755)).unwrap();
            fs::set_permissions(&directory, Permissions::from_mode(0o000)).unwrap();

            // Root can read everything. This changes only the thread, and only for root.
            let user = nix::unistd::setfsuid(65534.into());
            let result = check_for_foreign_data(volume.path());
            nix::unistd::setfsuid(user);
            fs::remove_dir(&directory).unwrap();

            assert_eq!(result.is_ok(), is_accepted, "{result:?}");
        }
    }
}
