//! Runs upstream's `etcdutl`, which must be in the same directory as `etcd`. The caller must make
//! sure that no etcd is using the database.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use base_names::environment;
use base_process::{CaptureError, ChildExit, Spawn, capture};
use etcd_planner::recovery::SnapshotContent;
use serde::Deserialize;

use crate::volume::DATABASE;

const SYNC_INTERVAL: Duration = Duration::from_millis(50);
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for a small database. [`time_for_size`] extends it.
const WORK_TIMEOUT: Duration = Duration::from_secs(600);
/// The lowest expected speed of a restore, which makes three passes: it copies the file, hashes it and
/// reads every key. On a slow network disk, each pass manages 5 MiB/s.
const SLOWEST_BYTES_PER_SECOND: u64 = 1536 * 1024;

/// The time that one run of etcdutl may need because of the size of `database`.
pub(crate) async fn time_for_size(database: &Path) -> Duration {
    let path = database.to_owned();
    // A separate thread keeps a hung disk from blocking the health endpoints. An unreadable file
    // counts as empty here, because etcdutl reports the error.
    let bytes = tokio::task::spawn_blocking(move || path.metadata().map_or(0, |it| it.len())).await;
    Duration::from_secs(bytes.unwrap_or(0) / SLOWEST_BYTES_PER_SECOND)
}

/// A failed run of etcdutl.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EtcdutlError {
    #[error("{} does not exist", program.display())]
    Missing { program: PathBuf },
    #[error(transparent)]
    Run(#[from] CaptureError),
    #[error("{} {action} failed: {message}", program.display())]
    Failed { program: PathBuf, action: &'static str, message: String },
}

/// The etcdutl binary.
pub(crate) struct Etcdutl {
    program: PathBuf,
}

/// The cluster and member that a restored data directory belongs to.
pub(crate) struct NewCluster<'a> {
    pub(crate) name: &'a str,
    pub(crate) peer_url: &'a str,
    pub(crate) token: &'a str,
    /// How many revisions to skip. With 0, the revision stays as it is.
    pub(crate) bump_revision: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    revision: i64,
    total_key: u64,
    total_size: u64,
    version: Option<String>,
}

impl Etcdutl {
    /// The etcdutl in the directory of the `etcd` binary.
    pub(crate) fn next_to(etcd: &Path) -> Self {
        Self { program: etcd.with_file_name("etcdutl") }
    }

    /// The first line of `etcdutl version`.
    pub(crate) async fn version(&self) -> Result<String, EtcdutlError> {
        let output = self.run("version", &["version".to_owned()], VERSION_TIMEOUT).await?;
        Ok(output.lines().next().unwrap_or_default().to_owned())
    }

    /// Reads the revision, key count and size of a snapshot file.
    pub(crate) async fn status(&self, snapshot: &Path) -> Result<SnapshotContent, EtcdutlError> {
        let action = "snapshot status";
        let arguments = ["snapshot", "status", &snapshot.display().to_string(), "--write-out=json"];
        let timeout = WORK_TIMEOUT + time_for_size(snapshot).await;
        let output = self.run(action, &arguments.map(str::to_owned), timeout).await?;

        let status: Status =
            serde_json::from_str(output.trim()).map_err(|error| self.failed(action, error.to_string()))?;
        Ok(SnapshotContent {
            revision: status.revision,
            keys: status.total_key,
            bytes: status.total_size,
            version: status.version,
        })
    }

    /// Creates `into`, which must not exist, as the data directory of a new single-member cluster.
    /// A snapshot ends with a checksum, which is verified. A member's own database has none.
    pub(crate) async fn restore(
        &self,
        database: &Path,
        has_checksum: bool,
        into: &Path,
        cluster: &NewCluster<'_>,
    ) -> Result<(), EtcdutlError> {
        let arguments = restore_arguments(database, has_checksum, into, cluster);

        // Dropping `running` stops the syncer, also after an error or a cancellation.
        let (running, exited) = mpsc::channel();
        let copy = into.join(DATABASE);
        let syncer = tokio::task::spawn_blocking(move || sync_until(&copy, &exited));

        let action = "snapshot restore";
        self.run(action, &arguments, WORK_TIMEOUT + time_for_size(database).await).await?;
        drop(running);

        // Linux may have reported a failed write only to the syncer.
        let outcome = syncer.await.unwrap_or_else(|panic| Err(panic.into()));
        outcome.map_err(|error| self.failed(action, format!("cannot sync {}: {error}", into.display())))
    }

    /// Returns etcdutl's standard output. `action` names the command in an error.
    async fn run(
        &self,
        action: &'static str,
        arguments: &[String],
        timeout: Duration,
    ) -> Result<String, EtcdutlError> {
        let spawn = Spawn::new(&self.program)
            .arguments(arguments)
            .withhold_environment(environment::PREFIX)
            .withhold_environment(environment::ETCD_PREFIX);
        let captured = match capture(&spawn, timeout).await {
            Ok(captured) => captured,
            Err(CaptureError::Spawn(error)) if error.is_missing() => {
                return Err(EtcdutlError::Missing { program: self.program.clone() });
            }
            Err(error) => return Err(error.into()),
        };
        if captured.exit == ChildExit::Exited(0) {
            return Ok(String::from_utf8_lossy_owned(captured.stdout));
        }

        let output = String::from_utf8_lossy(&captured.stderr);
        let message = output.lines().rev().find(|line| line.starts_with("Error:")).or(output.lines().last());
        Err(self.failed(action, message.unwrap_or("no output").to_owned()))
    }

    fn failed(&self, action: &'static str, message: String) -> EtcdutlError {
        EtcdutlError::Failed { program: self.program.clone(), action, message }
    }
}

fn restore_arguments(
    database: &Path,
    has_checksum: bool,
    into: &Path,
    cluster: &NewCluster<'_>,
) -> Vec<String> {
    let mut arguments = vec![
        "snapshot".to_owned(),
        "restore".to_owned(),
        database.display().to_string(),
        format!("--data-dir={}", into.display()),
        format!("--name={}", cluster.name),
        format!("--initial-cluster={}={}", cluster.name, cluster.peer_url),
        format!("--initial-advertise-peer-urls={}", cluster.peer_url),
        format!("--initial-cluster-token={}", cluster.token),
    ];

    if cluster.bump_revision > 0 {
        arguments.push(format!("--bump-revision={}", cluster.bump_revision));
        // Watchers at an old revision must list again, or they would not notice lost writes.
        arguments.push("--mark-compacted".to_owned());
    }
    if !has_checksum {
        arguments.push("--skip-hash-check".to_owned());
    }
    arguments
}

/// Syncs etcdutl's copy of the database until `exited` is closed. The disk would otherwise be idle
/// while etcdutl copies and hashes the file.
fn sync_until(copy: &Path, exited: &Receiver<()>) -> io::Result<()> {
    while exited.recv_timeout(SYNC_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        // etcdutl may not have created the file yet.
        if let Ok(file) = File::open(copy) {
            file.sync_data()?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_large_database_gets_more_time() {
        let sparse = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(time_for_size(sparse.path()).await, Duration::ZERO);
        sparse.as_file().set_len(8 << 30).unwrap();
        assert!(time_for_size(sparse.path()).await > Duration::from_mins(90));
    }
}
