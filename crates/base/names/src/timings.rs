//! Durations that several independent crates rely on.

use std::time::Duration;

use crate::environment::{HTTP2_PING_TIMEOUT_SECONDS, HTTP2_READ_IDLE_TIMEOUT_SECONDS};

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

/// When a client gives up a connection to a dead machine, by HTTP/2 pings or TCP keepalive
/// (`docs/design/management-cluster.md#keepalive`).
#[derive(Debug, Clone, Copy)]
pub struct Keepalive {
    /// Seconds without any packet from the peer until the client probes it.
    pub idle_seconds: u32,
    /// Seconds that the client then waits for a response. TCP sends one probe in each of them.
    pub timeout_seconds: u32,
}

impl Keepalive {
    /// For clients that reach the API servers through a Service or a load balancer. The timeout gives
    /// a dead server time to leave its Service, so that the next connection reaches a live one.
    pub const API_CLIENT: Self = Self { idle_seconds: 3, timeout_seconds: 5 };
    /// For the children of supervisors. They ping less often, because each ping adds to the CPU usage
    /// of an idle control plane.
    pub const CHILD: Self = Self { idle_seconds: 5, timeout_seconds: 3 };
    /// For a supervisor's proxy. It can give up early, because it chooses the next backend itself.
    pub const PROXY_BACKEND: Self = Self { idle_seconds: 2, timeout_seconds: 3 };

    /// The longest time for which an idle connection outlives its peer.
    #[must_use]
    pub const fn total_seconds(self) -> u32 {
        self.idle_seconds + self.timeout_seconds
    }

    /// The names and values of the variables that configure client-go, whose defaults add up to 45 s.
    #[must_use]
    pub fn client_go_variables(self) -> [(&'static str, String); 2] {
        [
            (HTTP2_READ_IDLE_TIMEOUT_SECONDS, self.idle_seconds.to_string()),
            (HTTP2_PING_TIMEOUT_SECONDS, self.timeout_seconds.to_string()),
        ]
    }
}
