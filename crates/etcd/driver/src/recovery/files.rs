//! The files of a recovery on the volume: the operator's request, the supervisor's response, the
//! checkpoint, a copy of the snapshot and the new data directory.

use std::path::PathBuf;
use std::time::SystemTime;

use etcd_planner::ClusterId;
use etcd_planner::recovery::{Phase, Position, RecoveryRequest, RecoverySource, SnapshotContent};
use serde::{Deserialize, Serialize};

use crate::volume::{DATABASE, VolumeError, VolumeFiles, io_error, remove_directory, remove_files};

const REQUEST: &str = "recovery-request.json";
const RESPONSE: &str = "recovery-response.json";
const CHECKPOINT: &str = "recovery.json";
const SNAPSHOT: &str = "recovery-snapshot-";
const BUILT: &str = "member-data.recovered";

/// A request, as written by the `recover` command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Request {
    /// Identifies this recovery.
    pub(crate) nonce: String,
    pub(crate) options: RecoveryRequest,
    /// How far the new cluster starts above the highest known revision, at least.
    pub(crate) bump_revision: u64,
    /// `false` requests only the report.
    pub(crate) confirmed: bool,
    /// Whether the snapshot is that of a staged restore, whose changes must be applied too.
    #[serde(default)]
    pub(crate) staged: bool,
    /// The highest revision in the backup store, or 0 if none is known.
    #[serde(default)]
    pub(crate) highest_revision: i64,
}

/// The progress of an accepted recovery, from which a restarted supervisor resumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Checkpoint {
    pub(crate) origin: Origin,
    pub(crate) phase: Phase,
    /// The new cluster's token.
    pub(crate) token: String,
    /// The recovery that the cluster record named when this one was accepted.
    pub(crate) previous: Option<String>,
    /// The revision at which the new cluster starts, once its data is built.
    pub(crate) first_revision: Option<i64>,
}

/// What has started a recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Origin {
    /// The `recover` command or a staged restore. The recovery continues without its client.
    Request(Box<AcceptedRequest>),
    /// `pilothouse restore`. Only that command may switch the cluster record.
    InPlace { id: String },
}

impl Checkpoint {
    /// The ID under which the cluster record lists this recovery.
    pub(crate) fn nonce(&self) -> &str {
        match &self.origin {
            Origin::Request(accepted) => &accepted.request.nonce,
            Origin::InPlace { id } => id,
        }
    }

    /// The data that the new cluster starts with.
    pub(crate) fn source(&self) -> RecoverySource {
        match &self.origin {
            Origin::Request(accepted) => accepted.request.options.source,
            Origin::InPlace { .. } => RecoverySource::Snapshot,
        }
    }
}

/// A request, with the observations that are needed to validate it again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AcceptedRequest {
    pub(crate) request: Request,
    /// The report that the operator saw.
    pub(crate) report: String,
    /// This member's position, stored because its etcd is stopped during the recovery.
    pub(crate) position: Option<StoredPosition>,
    /// The other members that were considered. Some may appear only in etcd's own member list.
    #[serde(default)]
    pub(crate) others: Vec<String>,
    /// The content of the snapshot, stored because reading it again would take as long as a restore.
    pub(crate) snapshot: Option<SnapshotContent>,
}

/// A [`Position`] in the format of the checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StoredPosition {
    cluster: u64,
    revision: i64,
    applied: Option<u64>,
}

/// The supervisor's response to a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Response {
    pub(crate) nonce: String,
    pub(crate) stage: Stage,
    pub(crate) text: String,
}

/// How far a request has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Stage {
    /// The request is valid but not confirmed.
    Planned,
    /// The request is invalid, or the recovery was aborted.
    Rejected,
    /// The recovery is running.
    InProgress,
    /// The new data is installed, but etcd does not serve yet.
    Installed,
    /// The new cluster serves.
    Serving,
}

impl From<Position> for StoredPosition {
    fn from(position: Position) -> Self {
        Self { cluster: position.cluster.0, revision: position.revision, applied: position.applied }
    }
}

impl From<StoredPosition> for Position {
    fn from(stored: StoredPosition) -> Self {
        Self { cluster: ClusterId(stored.cluster), revision: stored.revision, applied: stored.applied }
    }
}

impl VolumeFiles {
    /// Whether a recovery is requested or in progress.
    pub(crate) fn has_recovery_files(&self) -> Result<bool, VolumeError> {
        Ok(self.has_file(REQUEST)? || self.has_file(CHECKPOINT)?)
    }

    pub(crate) fn recovery_request(&self) -> Result<Option<Request>, VolumeError> {
        self.json(REQUEST)
    }

    pub(crate) fn write_recovery_request(&self, request: &Request) -> Result<(), VolumeError> {
        self.write_json(REQUEST, request)
    }

    pub(crate) fn remove_recovery_request(&self) -> Result<(), VolumeError> {
        self.remove_file(REQUEST)
    }

    pub(crate) fn recovery_response(&self) -> Result<Option<Response>, VolumeError> {
        self.json(RESPONSE)
    }

    pub(crate) fn write_recovery_response(&self, response: &Response) -> Result<(), VolumeError> {
        self.write_json(RESPONSE, response)
    }

    pub(crate) fn recovery_checkpoint(&self) -> Result<Option<Checkpoint>, VolumeError> {
        self.json(CHECKPOINT)
    }

    pub(crate) fn write_recovery_checkpoint(&self, checkpoint: &Checkpoint) -> Result<(), VolumeError> {
        self.write_json(CHECKPOINT, checkpoint)
    }

    pub(crate) fn remove_recovery_checkpoint(&self) -> Result<(), VolumeError> {
        self.remove_file(CHECKPOINT)
    }

    /// Where the command puts its copy of the snapshot.
    pub(crate) fn recovery_snapshot(&self, nonce: &str) -> PathBuf {
        self.root.join(format!("{SNAPSHOT}{nonce}.db"))
    }

    /// Removes one copy of a snapshot, complete or partial.
    pub(crate) fn remove_recovery_snapshot(&self, nonce: &str) -> Result<(), VolumeError> {
        self.remove_copies(&format!("{SNAPSHOT}{nonce}.db"))
    }

    /// Removes all copies, including those left by killed commands.
    pub(crate) fn remove_recovery_snapshots(&self) -> Result<(), VolumeError> {
        self.remove_copies(SNAPSHOT)
    }

    /// Removes the copies left by killed commands, unless a recovery is running. They may occupy
    /// the space that the next copy needs, and the image has no shell to delete them with.
    pub(crate) fn remove_stale_snapshots(&self) -> Result<(), VolumeError> {
        if self.recovery_checkpoint()?.is_some() { Ok(()) } else { self.remove_recovery_snapshots() }
    }

    /// Removes the files whose names start with `prefix`. That includes unfinished files, whose names
    /// have a dot in front.
    fn remove_copies(&self, prefix: &str) -> Result<(), VolumeError> {
        remove_files(&self.root, |name| name.trim_start_matches('.').starts_with(prefix))
    }

    /// The new data directory.
    pub(crate) fn built(&self) -> PathBuf {
        self.root.join(BUILT)
    }

    pub(crate) fn remove_built(&self) -> Result<(), VolumeError> {
        remove_directory(&self.built())
    }

    /// The database file in the data directory.
    pub(crate) fn database(&self) -> PathBuf {
        self.data().join(DATABASE)
    }

    /// The modification time of the database file, or `None` if the file is missing or unreadable.
    pub(crate) fn database_written(&self) -> Option<SystemTime> {
        self.database().metadata().ok()?.modified().ok()
    }

    /// Removes the old identity and moves the new data directory into place.
    pub(crate) fn install_built(&self) -> Result<(), VolumeError> {
        self.remove_identity()?;
        std::fs::rename(self.built(), self.data()).map_err(io_error("install", &self.built()))?;
        self.sync()
    }

    /// Flushes the whole file system, including what etcdutl wrote.
    pub(crate) fn sync(&self) -> Result<(), VolumeError> {
        let directory = std::fs::File::open(&self.root).map_err(io_error("open", &self.root))?;
        nix::unistd::syncfs(directory).map_err(|errno| io_error("sync", &self.root)(errno.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_init_container_of_a_restore_knows_where_the_database_is() {
        let files = VolumeFiles::new("/volume".into());
        assert_eq!(files.database(), files.root.join(base_names::restore::MEMBER_DATABASE));
    }

    #[test]
    fn snapshot_copies_are_removed_including_partial_ones() {
        let volume = tempfile::tempdir().unwrap();
        let files = VolumeFiles::new(volume.path().to_owned());
        let names = || -> Vec<String> {
            let entries = VolumeFiles::entries(&files.root).unwrap();
            let mut names: Vec<String> =
                entries.iter().map(|path| path.file_name().unwrap().to_str().unwrap().to_owned()).collect();
            names.sort();
            names
        };
        for name in [
            ".recovery-snapshot-1.db.staged-0",
            "recovery-snapshot-1.db",
            "recovery-snapshot-12.db",
            CHECKPOINT,
        ] {
            std::fs::File::create(files.root.join(name)).unwrap();
        }

        files.remove_recovery_snapshot("1").unwrap();
        assert_eq!(names(), ["recovery-snapshot-12.db", CHECKPOINT]);

        std::fs::File::create(files.root.join(".recovery-snapshot-2.db.staged-0")).unwrap();
        files.remove_recovery_snapshots().unwrap();
        assert_eq!(names(), [CHECKPOINT]);
    }

    #[test]
    fn stale_snapshots_are_kept_only_during_a_recovery() {
        let volume = tempfile::tempdir().unwrap();
        let files = VolumeFiles::new(volume.path().to_owned());
        let checkpoint = Checkpoint {
            origin: Origin::InPlace { id: "1".into() },
            phase: Phase::Built,
            token: String::new(),
            previous: None,
            first_revision: None,
        };
        std::fs::File::create(files.recovery_snapshot("1")).unwrap();

        files.write_recovery_checkpoint(&checkpoint).unwrap();
        files.remove_stale_snapshots().unwrap();
        assert!(files.recovery_snapshot("1").exists());

        files.remove_recovery_checkpoint().unwrap();
        files.remove_stale_snapshots().unwrap();
        assert!(!files.recovery_snapshot("1").exists());
    }

    #[test]
    fn format_1_is_stable() {
        use serde_json::json;
        let volume = tempfile::tempdir().unwrap();
        let files = VolumeFiles::new(volume.path().to_owned());

        let request = json!({
            "nonce": "77aa", "options": {"source": "ownData", "lost": ["etcd-1"], "discardData": ["etcd-2"]},
            "bumpRevision": 1000, "confirmed": true, "staged": true, "highestRevision": 8,
        });
        let accepted = json!({
            "request": request, "report": "text",
            "position": {"cluster": 31, "revision": 7, "applied": 9}, "others": ["etcd-1"],
            "snapshot": {"revision": 7, "keys": 2, "bytes": 4096, "version": "3.7.0"},
        });
        let checkpoint = json!({
            "origin": {"request": accepted}, "phase": "built", "token": "0965", "previous": "66aa",
            "firstRevision": 1008,
        });
        let response = json!({"nonce": "77aa", "stage": "inProgress", "text": "text"});
        let summary = json!({"revision": 7, "etcdVersion": "3.7.3", "highestRevision": 8});

        files.write_json("recovery-request.json", &request).unwrap();
        files.write_json("recovery.json", &checkpoint).unwrap();
        files.write_json("recovery-response.json", &response).unwrap();

        assert_eq!(json!(files.recovery_request().unwrap()), request);
        assert_eq!(json!(files.recovery_checkpoint().unwrap()), checkpoint);
        assert_eq!(json!(files.recovery_response().unwrap()), response);
        assert_eq!(json!(etcd_api::staging::Summary::deserialize(&summary).unwrap()), summary);
    }
}
