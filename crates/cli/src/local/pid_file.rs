//! Pid files, through which `down`, `status` and a later `up` find running processes.
//!
//! A pid file includes the start time and boot ID, so a reused pid does not match.

use anyhow::Result;
use base_fs::FileError;
use base_process::{IdentityError, ProcessIdentity};
use serde::{Deserialize, Serialize};

use crate::local::paths::StatePaths;

/// The content of a pid file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PidFile {
    /// The identity of the process.
    pub process: ProcessIdentity,
    /// The number of restarts since `up` started.
    #[serde(default)]
    pub restarts: u32,
    /// Whether all instances have been ready. Set only in the pid file of `pilothouse` itself.
    #[serde(default)]
    pub ready: bool,
}

/// Largest pid file. A real file has about 150 bytes.
const MAX_BYTES: u64 = 4096;

impl PidFile {
    /// Writes the pid file of an instance.
    pub fn write(&self, paths: &StatePaths, instance: &str) -> Result<(), FileError> {
        // These plain fields cannot fail to serialize.
        let text = serde_json::to_vec(self).unwrap_or_default();
        base_fs::write_private(&paths.pid_file(instance), &text)
    }

    /// Writes the pid file of a process whose identity has just been looked up.
    pub(crate) fn record(
        process: Result<ProcessIdentity, IdentityError>,
        restarts: u32,
        ready: bool,
        paths: &StatePaths,
        instance: &str,
    ) -> Result<()> {
        Ok(Self { process: process?, restarts, ready }.write(paths, instance)?)
    }

    /// Reads the pid file of an instance. Returns `None` if it is missing, damaged or unreadable.
    pub fn read(paths: &StatePaths, instance: &str) -> Option<Self> {
        Self::try_read(paths, instance).ok()?
    }

    /// Like [`Self::read`], but fails for an unreadable file, whose process may be running.
    pub(crate) fn try_read(paths: &StatePaths, instance: &str) -> Result<Option<Self>, FileError> {
        match base_fs::read_limited(&paths.pid_file(instance), MAX_BYTES) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads the pid file of an instance if the recorded process is running.
    pub(crate) fn read_running(paths: &StatePaths, instance: &str) -> Option<Self> {
        Self::read(paths, instance).filter(Self::is_running)
    }

    /// Returns whether the recorded process is alive. A failed lookup counts as not running.
    pub(crate) fn is_running(&self) -> bool {
        self.process.is_alive().unwrap_or(false)
    }

    /// Removes the pid file of an instance, if there is one.
    pub fn remove(paths: &StatePaths, instance: &str) {
        if let Err(error) = std::fs::remove_file(paths.pid_file(instance))
            && error.kind() != std::io::ErrorKind::NotFound
        {
            // A stale file is harmless, because readers check whether the process is running.
            tracing::debug!(instance, %error, "cannot remove the pid file");
        }
    }
}
