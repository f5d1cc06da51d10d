//! Durations that several independent crates rely on.

use std::time::Duration;

/// The upstream default of kube-apiserver's `--request-timeout`, which bounds all requests except
/// long-running ones such as watches.
///
/// A shutdown waits this long for open requests. A key rotation waits this long for requests that
/// may still write with the old key.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Longest time that etcd-backup takes to store its last changes after SIGTERM.
pub const BACKUP_FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
