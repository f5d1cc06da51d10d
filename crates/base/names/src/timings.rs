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

/// The shortest `etcd.updateSettleTime`. A former leader's supervisor may still evict a Pod after one
/// status check and one management API call (5 s). The new leader's settle time starts when it is
/// elected, so the two supervisors never evict at the same time.
pub const MIN_UPDATE_SETTLE_TIME: Duration = Duration::from_secs(8);
/// The shortest `etcd.defragmentation.settleTime`.
///
/// A former leader's supervisor may still send a request after
/// two status checks of 2 s each. The new leader's period starts when it is elected, so the two
/// supervisors never defragment at the same time.
pub const MIN_DEFRAGMENTATION_SETTLE_TIME: Duration = Duration::from_secs(6);
