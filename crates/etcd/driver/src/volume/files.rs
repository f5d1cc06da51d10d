//! The files on a member's volume: etcd's data directory, the volume ID, the member's identity and
//! its crash history. All methods block. Async callers go through [`VolumeFiles::blocking`].

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use base_fs::{
    FileError, FileLock, create_private_directory, prepare_volume_directory, read_limited, remove_file,
    write_private,
};
use etcd_api::volume::{DATA, ForeignData, LOCK, LOG, check_for_foreign_data, is_log};
use etcd_planner::{ClusterId, Data, Identity, MemberId, Volume};
use serde::{Deserialize, Serialize};
use supervisor_flags::Release;

use super::crash_history::CrashHistory;
use crate::cluster::KnownMember;
use crate::record::random_identifier;

/// Free space that etcd needs to write anything: a database page and a log record, with a margin.
pub(crate) const MIN_FREE_BYTES: u64 = 16 * MIB;
/// etcd preallocates a segment of its write-ahead log (64 MB, `wal.SegmentSizeBytes`).
pub(crate) const LOG_SEGMENT_BYTES: u64 = 62 * MIB;
/// The space that etcd needs besides its database. It allocates the current and the next segment of its
/// log. On ext4, an allocation that fails keeps all the space that was left.
pub(crate) const WORKING_BYTES: u64 = MIN_FREE_BYTES + 2 * LOG_SEGMENT_BYTES;
pub(crate) const MIB: u64 = 1024 * 1024;
const MAX_SMALL_FILE_BYTES: u64 = 16 * 1024;

/// etcd's database file, relative to a data directory.
pub(crate) const DATABASE: &str = "member/snap/db";
const SNAPSHOTS: &str = "member/snap";
/// Name prefix of the temporary file that a defragmentation writes (`backend.defrag`).
const DEFRAG_FILE: &str = "db.tmp";
const MEMBERS: &str = "members.json";
const CLUSTER_VERSION: &str = "cluster-version";
const CRASHES: &str = "crashes.json";
const LAST_REPAIR: &str = "last-repair.json";
const IDENTITY: &str = "identity.json";
const VOLUME_ID: &str = "volume-id";
/// The format of all our files on the volume. A volume without this file has format 1.
const FORMAT_VERSION: &str = "format-version";

/// A failed operation on the volume.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Foreign(#[from] ForeignData),
    #[error("cannot {action} {}", path.display())]
    Directory {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(
        "{} is damaged; delete the file if the data on this volume belongs to this member",
        path.display()
    )]
    Damaged {
        path: PathBuf,
        #[source]
        source: serde_json::Error,
    },
    #[error(
        "the volume {} has format {found:?} and this version reads format 1; use a newer version of \
         Pilothouse",
        path.display()
    )]
    Newer { path: PathBuf, found: String },
    #[error("an operation on the volume {} was interrupted", path.display())]
    Interrupted { path: PathBuf },
}

/// The volume given by `instance.dataDirectory`.
#[derive(Debug, Clone)]
pub(crate) struct VolumeFiles {
    pub(crate) root: PathBuf,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct IdentityFile {
    name: String,
    cluster_id: String,
    member_id: String,
}

impl VolumeFiles {
    pub(crate) fn new(root: PathBuf) -> Self {
        Self { root }
    }

    /// etcd's `--data-dir`.
    pub(crate) fn data(&self) -> PathBuf {
        self.root.join(DATA)
    }

    /// Runs `work` on a separate thread, so that a hung disk does not block the health endpoints.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, VolumeError> + Send + 'static,
    ) -> Result<T, VolumeError> {
        let files = self.clone();
        let path = self.root.clone();
        tokio::task::spawn_blocking(move || work(&files))
            .await
            .unwrap_or(Err(VolumeError::Interrupted { path }))
    }

    /// Creates the volume directory if necessary and locks it until the result is dropped.
    ///
    /// Rejects a newer format and the data of another etcd, without changing the volume. To the startup
    /// planner, both would look like an empty volume.
    pub(crate) fn lock(&self) -> Result<FileLock, VolumeError> {
        let format =
            self.small_file(FORMAT_VERSION)?.map(|it| String::from_utf8_lossy(&it).trim().to_owned());
        if let Some(found) = format.filter(|found| found != "1") {
            return Err(VolumeError::Newer { path: self.root.clone(), found });
        }
        check_for_foreign_data(&self.root)?;

        prepare_volume_directory(&self.root)?;
        Ok(FileLock::acquire(&self.lock_file())?)
    }

    pub(crate) fn lock_file(&self) -> PathBuf {
        self.root.join(LOCK)
    }

    pub(crate) fn read(&self) -> Result<Volume, VolumeError> {
        Ok(Volume {
            id: self.id()?,
            data: self.data_state()?,
            identity: self.identity()?,
            full: self.is_full(),
        })
    }

    /// Whether the write-ahead log exists. etcd itself never removes it.
    pub(crate) fn has_data(&self) -> Result<bool, VolumeError> {
        Ok(self.data_state()? == Data::Present)
    }

    /// Recreates the empty directories of a data directory that was deleted while etcd runs.
    ///
    /// etcd lists them every 30 s and exits if they are missing (`purgeFile`). With them, it keeps
    /// running on its open files until it starts the next log segment. The volume ID is removed
    /// first, or the next start would mistake the empty directories for those of a member that never
    /// joined.
    pub(crate) fn recreate_directories(&self) -> Result<(), VolumeError> {
        self.remove_file(VOLUME_ID)?;
        create_private_directory(&self.data().join(SNAPSHOTS))?;
        Ok(create_private_directory(&self.data().join(LOG))?)
    }

    /// Removes the old ID and identity, creates the data directory, and writes a new ID last.
    pub(crate) fn prepare(&self) -> Result<(), VolumeError> {
        self.remove_file(VOLUME_ID)?;
        self.remove_identity()?;
        create_private_directory(&self.data())?;
        self.write_id()
    }

    pub(crate) fn write_id(&self) -> Result<(), VolumeError> {
        Ok(write_private(&self.root.join(VOLUME_ID), format!("{}\n", random_identifier()).as_bytes())?)
    }

    pub(crate) fn write_identity(&self, identity: &Identity) -> Result<(), VolumeError> {
        let file = IdentityFile {
            name: identity.name.clone(),
            cluster_id: identity.cluster.to_string(),
            member_id: identity.member.to_string(),
        };
        self.write_json(IDENTITY, &file)
    }

    /// Removes the member's identity and the stored cluster version.
    pub(crate) fn remove_identity(&self) -> Result<(), VolumeError> {
        self.remove_file(CLUSTER_VERSION)?;
        self.remove_file(IDENTITY)
    }

    /// Deletes the files of an etcd that exited before it wrote a log.
    pub(crate) fn clear_leftovers(&self) -> Result<(), VolumeError> {
        remove_directory(&self.data())?;
        Ok(create_private_directory(&self.data())?)
    }

    /// Deletes the partial databases that a killed etcd leaves from a defragmentation or a snapshot
    /// transfer. etcd deletes them at startup (`cleanupSnapdir`, `bootstrapSnapshot`), but the
    /// start may be waiting for the space that they occupy.
    pub(super) fn remove_partial_databases(&self) -> Result<(), VolumeError> {
        let is_partial = |name: &str| name.starts_with(DEFRAG_FILE) || name.starts_with("tmp");
        remove_files(&self.data().join(SNAPSHOTS), is_partial)
    }

    /// The cluster version when this data last served. `None` if the volume has no data, or no valid
    /// version is stored.
    pub(crate) fn cluster_version(&self) -> Result<Option<Release>, VolumeError> {
        if !self.has_data()? {
            return Ok(None);
        }
        let text = self.small_file(CLUSTER_VERSION)?;
        Ok(text.and_then(|bytes| Release::parse(&String::from_utf8_lossy(&bytes)).ok()))
    }

    pub(crate) fn write_cluster_version(&self, version: Release) -> Result<(), VolumeError> {
        Ok(write_private(&self.root.join(CLUSTER_VERSION), format!("{version}\n").as_bytes())?)
    }

    pub(crate) fn crash_history(&self) -> Result<CrashHistory, VolumeError> {
        self.json(CRASHES).map(Option::unwrap_or_default)
    }

    pub(crate) fn write_crash_history(&self, history: &CrashHistory) -> Result<(), VolumeError> {
        if *history == CrashHistory::default() {
            return self.remove_file(CRASHES);
        }
        self.write_json(CRASHES, history)
    }

    /// When damaged data was last quarantined, in seconds since the Unix epoch.
    pub(crate) fn last_repair(&self) -> Result<Option<i64>, VolumeError> {
        self.json(LAST_REPAIR)
    }

    pub(crate) fn write_last_repair(&self, at: i64) -> Result<(), VolumeError> {
        self.write_json(LAST_REPAIR, &at)
    }

    /// The desired members as of the last start on this volume.
    pub(crate) fn members(&self) -> Result<Option<Vec<KnownMember>>, VolumeError> {
        self.json(MEMBERS)
    }

    pub(crate) fn write_members(&self, members: &[KnownMember]) -> Result<(), VolumeError> {
        if self.members().is_ok_and(|known| known.as_deref() == Some(members)) {
            return Ok(());
        }
        self.write_json(MEMBERS, members)
    }

    fn id(&self) -> Result<Option<String>, VolumeError> {
        let text = self.small_file(VOLUME_ID)?;
        Ok(text.map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned()).filter(|id| !id.is_empty()))
    }

    /// Returns `None` if the file is missing, or if one of its IDs is not hexadecimal.
    fn identity(&self) -> Result<Option<Identity>, VolumeError> {
        let Some(file) = self.json::<IdentityFile>(IDENTITY)? else { return Ok(None) };
        let ids = file.cluster_id.parse::<ClusterId>().ok().zip(file.member_id.parse::<MemberId>().ok());
        Ok(ids.map(|(cluster, member)| Identity { name: file.name, cluster, member }))
    }

    fn data_state(&self) -> Result<Data, VolumeError> {
        let data = self.data();
        // An I/O error must not be mistaken for lost data.
        if !data.try_exists().map_err(io_error("access", &data))? {
            return Ok(Data::NoDirectory);
        }
        if Self::entries(&data.join(LOG))?.iter().any(|path| is_log(path)) {
            return Ok(Data::Present);
        }
        Ok(if Self::entries(&data)?.is_empty() { Data::Empty } else { Data::Leftovers })
    }

    /// Lists `directory`. A missing directory counts as empty.
    pub(crate) fn entries(directory: &Path) -> Result<Vec<PathBuf>, VolumeError> {
        let failed = io_error("list", directory);
        match std::fs::read_dir(directory) {
            Ok(entries) => {
                entries.map(|entry| entry.map(|entry| entry.path())).collect::<Result<_, _>>().map_err(failed)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(failed(error)),
        }
    }

    /// Describes the shortage if the disk has too little space for etcd to run. A disk that does
    /// not report its free space is assumed to have enough. `copy` is the size of the database that
    /// a joining member must store, or 0.
    pub(crate) fn space_shortage(&self, copy: u64) -> Result<Option<String>, VolumeError> {
        let received = self.data().join(DATABASE).metadata().map_or(0, |file| file.len());
        let missing = copy.saturating_sub(received);
        let working_bytes = if !self.has_data()? {
            WORKING_BYTES
        } else if missing > 0 {
            // The current segment of the log already exists.
            WORKING_BYTES - LOG_SEGMENT_BYTES
        } else {
            MIN_FREE_BYTES
        };
        let needed = missing.saturating_add(working_bytes);

        let Some(free) = self.free_bytes() else { return Ok(None) };
        if free >= needed {
            return Ok(None);
        }

        Ok(Some(format!(
            "the disk of {} is full: {} MiB are free and etcd needs {} MiB; expand the volume or free space \
             on it",
            self.root.display(),
            free / MIB,
            needed / MIB
        )))
    }

    /// Whether there is too little space to start an empty member.
    fn is_full(&self) -> bool {
        self.free_bytes().is_some_and(|free| free < MIN_FREE_BYTES + LOG_SEGMENT_BYTES)
    }

    /// Total size of the database (`snapshotter.SaveDBFrom`) and log files received from the
    /// leader.
    pub(crate) fn received_bytes(&self) -> u64 {
        let mut bytes = 0;
        for directory in [SNAPSHOTS, LOG] {
            let Ok(files) = std::fs::read_dir(self.data().join(directory)) else { continue };
            bytes += files.flatten().filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>();
        }
        bytes
    }

    /// Modification time (since the Unix epoch) of a defragmentation's temporary file, if it
    /// exists.
    pub(crate) fn defrag_file_modified(&self) -> Option<Duration> {
        let files = std::fs::read_dir(self.data().join(SNAPSHOTS)).ok()?.flatten();
        let temporary = files.filter(|file| file.file_name().to_string_lossy().starts_with(DEFRAG_FILE));
        temporary
            .filter_map(|file| file.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok())
            .max()
    }

    /// The size of the database file, or 0 if there is none. bbolt allocates up to 16 MiB more than etcd
    /// counts for its quota.
    pub(crate) fn database_bytes(&self) -> Result<u64, VolumeError> {
        let path = self.data().join(DATABASE);
        match path.metadata() {
            Ok(file) => Ok(file.len()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(io_error("access", &path)(error)),
        }
    }

    /// The inode of the database file. It changes when etcd replaces the file.
    pub(crate) fn database_inode(&self) -> Option<u64> {
        Some(std::os::unix::fs::MetadataExt::ino(&self.data().join(DATABASE).metadata().ok()?))
    }

    /// The free space, or `None` if the file system does not report it.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let volume = nix::sys::statvfs::statvfs(&self.root).ok()?;
        Some(volume.blocks_available().saturating_mul(volume.fragment_size()))
    }

    /// The size of the file system, or `None` if it does not report one.
    pub(crate) fn total_bytes(&self) -> Option<u64> {
        let volume = nix::sys::statvfs::statvfs(&self.root).ok()?;
        Some(volume.blocks().saturating_mul(volume.fragment_size())).filter(|total| *total > 0)
    }

    /// Parses the file `name`. Returns `None` if it does not exist.
    pub(crate) fn json<T: serde::de::DeserializeOwned>(&self, name: &str) -> Result<Option<T>, VolumeError> {
        let Some(bytes) = self.small_file(name)? else { return Ok(None) };
        let path = self.root.join(name);
        serde_json::from_slice(&bytes).map(Some).map_err(|source| VolumeError::Damaged { path, source })
    }

    pub(crate) fn has_file(&self, name: &str) -> Result<bool, VolumeError> {
        exists(&self.root.join(name))
    }

    pub(crate) fn write_json<T: Serialize + ?Sized>(&self, name: &str, value: &T) -> Result<(), VolumeError> {
        let path = self.root.join(name);
        let mut bytes = serde_json::to_vec_pretty(value)
            .map_err(|source| VolumeError::Damaged { path: path.clone(), source })?;
        bytes.push(b'\n');
        Ok(write_private(&path, &bytes)?)
    }

    fn small_file(&self, name: &str) -> Result<Option<Vec<u8>>, VolumeError> {
        match read_limited(&self.root.join(name), MAX_SMALL_FILE_BYTES) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn remove_file(&self, name: &str) -> Result<(), VolumeError> {
        Ok(remove_file(&self.root.join(name))?)
    }
}

/// Removes the files in `directory` whose names match.
pub(crate) fn remove_files(directory: &Path, matches: impl Fn(&str) -> bool) -> Result<(), VolumeError> {
    for path in VolumeFiles::entries(directory)? {
        if path.file_name().is_some_and(|name| matches(&name.to_string_lossy())) {
            remove_file(&path)?;
        }
    }
    Ok(())
}

pub(crate) fn remove_directory(path: &Path) -> Result<(), VolumeError> {
    match std::fs::remove_dir_all(path) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(io_error("remove", path)(error)),
    }
}

/// Whether `path` exists. A failed lookup is an error.
pub(crate) fn exists(path: &Path) -> Result<bool, VolumeError> {
    path.try_exists().map_err(io_error("access", path))
}

pub(crate) fn io_error(action: &'static str, path: &Path) -> impl Fn(io::Error) -> VolumeError {
    let path = path.to_owned();
    move |source| VolumeError::Directory { action, path: path.clone(), source }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn volume() -> (tempfile::TempDir, VolumeFiles) {
        let directory = tempfile::tempdir().unwrap();
        let files = VolumeFiles::new(directory.path().join("volume"));
        files.lock().unwrap();
        (directory, files)
    }

    fn put_log(files: &VolumeFiles) {
        std::fs::create_dir_all(files.data().join("member/wal")).unwrap();
        std::fs::File::create(files.data().join("member/wal/0-0.wal")).unwrap();
    }

    #[test]
    fn prepare_writes_a_new_id_each_time() {
        let (_directory, files) = volume();
        assert_eq!(
            files.read().unwrap(),
            Volume { id: None, data: Data::NoDirectory, identity: None, full: false }
        );

        files.prepare().unwrap();
        let first = files.read().unwrap();
        assert_eq!((first.data, first.id.as_ref().map(String::len)), (Data::Empty, Some(32)));
        assert_eq!(files.data().metadata().unwrap().permissions().mode() & 0o777, 0o700);

        std::fs::remove_dir(files.data()).unwrap();
        assert_eq!(files.read().unwrap().data, Data::NoDirectory);
        files.prepare().unwrap();
        assert_ne!(files.read().unwrap().id, first.id);
    }

    #[test]
    fn only_a_write_ahead_log_counts_as_data() {
        let (_directory, files) = volume();
        files.prepare().unwrap();
        std::fs::create_dir_all(files.data().join("member/snap")).unwrap();
        assert_eq!(files.read().unwrap().data, Data::Leftovers);
        put_log(&files);
        assert_eq!(files.read().unwrap().data, Data::Present);
        files.clear_leftovers().unwrap();
        assert_eq!(files.read().unwrap().data, Data::Empty);
    }

    #[test]
    fn recreated_directories_are_leftovers_without_a_volume_id() {
        let (_directory, files) = volume();
        files.prepare().unwrap();
        files.recreate_directories().unwrap();
        let volume = files.read().unwrap();
        assert_eq!((volume.data, volume.id), (Data::Leftovers, None));
    }

    #[test]
    fn partial_databases_are_removed_and_data_is_kept() {
        let (_directory, files) = volume();
        files.remove_partial_databases().unwrap();
        let directory = files.data().join("member/snap");
        std::fs::create_dir_all(&directory).unwrap();
        let kept = ["0000000000000002-0000000000000007.snap", "0000000000000009.snap.db", "db"];
        for name in kept.iter().chain(&["db.tmp.1234", "tmp5678"]) {
            std::fs::File::create(directory.join(name)).unwrap();
        }

        files.remove_partial_databases().unwrap();

        let mut left = VolumeFiles::entries(&directory).unwrap();
        left.sort();
        assert_eq!(left, kept.map(|name| directory.join(name)));
    }

    #[test]
    fn io_error_is_not_mistaken_for_lost_data() {
        let (_directory, files) = volume();
        std::os::unix::fs::symlink(DATA, files.data()).unwrap();
        let error = base_telemetry::error_chain(&files.read().unwrap_err());
        assert!(error.contains("cannot access") && error.contains(DATA), "{error}");
    }

    #[test]
    fn cluster_version_requires_data_and_identity() {
        let (_directory, files) = volume();
        let version = Release::parse("3.7.0").unwrap();
        files.write_cluster_version(version).unwrap();
        assert_eq!(files.cluster_version().unwrap(), None, "there is no data");
        put_log(&files);
        assert_eq!(files.cluster_version().unwrap(), Some(version));
        files.remove_identity().unwrap();
        assert_eq!(files.cluster_version().unwrap(), None, "the data may be another cluster's");
    }

    #[test]
    fn space_shortage_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let files = VolumeFiles::new(directory.path().to_owned());
        let free = files.free_bytes().unwrap();
        assert_eq!(files.space_shortage(0).unwrap().is_some(), free < WORKING_BYTES);
        // /proc has no blocks at all.
        let shortage = VolumeFiles::new("/proc".into()).space_shortage(0).unwrap().unwrap();
        assert!(shortage.contains("/proc is full: 0 MiB") && shortage.contains("free space"), "{shortage}");
    }

    #[test]
    fn identity_and_crash_history_round_trip_and_damage_is_reported() {
        let (_directory, files) = volume();
        let identity = Identity {
            name: "etcd-0".into(),
            cluster: ClusterId(0xabc),
            member: MemberId(0xffff_ffff_ffff_ffff),
        };
        files.write_identity(&identity).unwrap();
        assert_eq!(files.read().unwrap().identity, Some(identity));

        let history = CrashHistory::default().with_crash(7, "signal 9".into());
        files.write_crash_history(&history).unwrap();
        assert_eq!(files.crash_history().unwrap(), history);
        files.write_crash_history(&CrashHistory::default()).unwrap();
        assert_eq!(files.crash_history().unwrap(), CrashHistory::default());

        write_private(&files.root.join(IDENTITY), b"{").unwrap();
        assert!(files.read().unwrap_err().to_string().contains("identity.json is damaged"));
    }

    #[test]
    fn format_1_is_stable() {
        let (_directory, files) = volume();
        std::fs::create_dir_all(files.root.join("member-data/member/wal")).unwrap();
        for (name, sample) in [
            ("member-data/member/wal/0-0.wal", ""),
            ("volume-id", "0c81\n"),
            ("cluster-version", "3.7.0\n"),
            ("identity.json", r#"{"name": "etcd-0", "clusterId": "1f", "memberId": "2f"}"#),
            ("members.json", r#"[{"name": "etcd-0", "peerUrl": "p", "clientUrl": "c", "healthUrl": "h"}]"#),
            ("crashes.json", r#"{"count": 2, "last": 9, "dataWasQuarantined": true, "lastExit": "1"}"#),
        ] {
            write_private(&files.root.join(name), sample.as_bytes()).unwrap();
        }

        let identity = Identity { name: "etcd-0".into(), cluster: ClusterId(0x1f), member: MemberId(0x2f) };
        let read = files.read().unwrap();
        assert_eq!((read.id, read.data, read.identity), (Some("0c81".into()), Data::Present, Some(identity)));
        assert_eq!(files.cluster_version().unwrap().unwrap().series(), "3.7");
        assert_eq!(files.members().unwrap().unwrap()[0].health_url.as_deref(), Some("h"));
        let crashes = CrashHistory { count: 2, last: 9, data_was_quarantined: true, last_exit: "1".into() };
        assert_eq!(files.crash_history().unwrap(), crashes);
    }

    #[test]
    fn a_volume_with_foreign_data_is_neither_locked_nor_changed() {
        let directory = tempfile::tempdir().unwrap();
        let files = VolumeFiles::new(directory.path().to_owned());
        std::fs::create_dir_all(files.root.join(LOG)).unwrap();
        std::fs::File::create(files.root.join("member/wal/0-0.wal")).unwrap();
        std::fs::set_permissions(&files.root, std::fs::Permissions::from_mode(0o755)).unwrap();

        let error = files.lock().unwrap_err().to_string();
        assert!(error.contains("member/wal/0-0.wal"), "{error}");
        assert_eq!(VolumeFiles::entries(&files.root).unwrap(), [files.root.join("member")]);
        assert_eq!(files.root.metadata().unwrap().permissions().mode() & 0o777, 0o755);
    }

    #[test]
    fn a_volume_in_a_newer_format_cannot_be_locked() {
        let (_directory, files) = volume();
        write_private(&files.root.join("format-version"), b"2\n").unwrap();
        std::assert_matches!(files.lock(), Err(VolumeError::Newer { .. }));
        write_private(&files.root.join("format-version"), b"1\n").unwrap();
        files.lock().unwrap();
    }
}
