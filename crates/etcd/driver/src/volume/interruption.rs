//! Remembers on the volume that etcd died during a defragmentation.
//!
//! The evidence is etcd's temporary file, which etcd removes after any other outcome. The supervisor
//! cannot rely on seeing the exit: with cgroup v2, the kernel kills the whole container.

use etcd_planner::Interruption;
use serde::{Deserialize, Serialize};
use supervisor_runtime::container_memory_limit;

use super::files::{MIB, VolumeError, VolumeFiles};

const FILE: &str = "interrupted-defragmentation.json";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct InterruptionFile {
    /// The record applies only to this database file. A manual defragmentation, a rejoin or a restore
    /// replaces the file.
    database_inode: Option<u64>,
    memory_limit_bytes: Option<u64>,
    /// The most data that etcd has reported since, so that deleting a quarter of the current data
    /// always helps. `None` until etcd runs again.
    used_bytes: Option<u64>,
}

impl VolumeFiles {
    /// Deletes the partial databases of a killed etcd, and records an interrupted defragmentation.
    pub(crate) fn clean_up_after_crash(&self) -> Result<(), VolumeError> {
        let was_defragmenting = self.defrag_file_modified().is_some();

        // This comes first, because the files may have filled the disk.
        self.remove_partial_databases()?;
        if !was_defragmenting {
            return Ok(());
        }

        tracing::warn!("etcd died during a defragmentation; the next one needs more memory or less data");
        let file = InterruptionFile {
            database_inode: self.database_inode(),
            memory_limit_bytes: container_memory_limit(),
            used_bytes: None,
        };
        self.write_json(FILE, &file)
    }

    /// Deletes the record of an interruption if it no longer forbids defragmenting `used_bytes`, and
    /// otherwise updates its size. Returns whether a record remains.
    pub(crate) fn update_interruption(&self, used_bytes: u64) -> Result<bool, VolumeError> {
        let Some(file) = self.json::<InterruptionFile>(FILE)? else { return Ok(false) };
        // The first size that etcd reports after the crash stands for the size at the crash.
        let interruption = Interruption {
            used_bytes: file.used_bytes.unwrap_or(used_bytes),
            memory_limit_bytes: file.memory_limit_bytes,
        };

        let applies = file.database_inode == self.database_inode()
            && !interruption.allows_retry(used_bytes, container_memory_limit());
        if !applies {
            self.remove_file(FILE)?;
            return Ok(false);
        }

        // Record the largest size, but do not rewrite the file for each small increase.
        if file.used_bytes.is_none_or(|recorded| used_bytes > recorded + MIB) {
            self.write_json(FILE, &InterruptionFile { used_bytes: Some(used_bytes), ..file })?;
        }
        Ok(true)
    }
}
