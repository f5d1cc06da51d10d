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

/// The facts from which the timeouts of health checks derive (`docs/design/supervisors.md#health`).
pub mod health {
    use std::time::Duration;

    /// The interval of probes whose result routes traffic. The kubelet's readiness probes are no faster.
    pub const PROBE_INTERVAL: Duration = Duration::from_secs(1);
    /// The interval of probes on which no failover depends.
    pub const SPARE_INTERVAL: Duration = Duration::from_secs(5);
    /// A child's response is late after this time. A healthy child needs milliseconds.
    pub const LATE_AFTER: Duration = Duration::from_millis(800);
    /// How long one poll of a child waits. The time after [`LATE_AFTER`] is for asking the other replicas.
    pub const POLL_WAIT: Duration = Duration::from_millis(1200);
    /// How long a useful read can take. A controller allows this time for one renewal of its Lease.
    pub const READ_TIMEOUT: Duration = Duration::from_secs(5);
    /// A server that has sent nothing for this long has stalled, because every read would have ended.
    pub const STALL: Duration = READ_TIMEOUT.saturating_add(PROBE_INTERVAL);
    /// How long a proxy keeps the connections to a failed backend while another one works.
    pub const FAILOVER: Duration = Duration::from_secs(3);
    /// How long a change of etcd's leader can delay reads. We measured 4.5 s with a frozen leader.
    pub const ELECTION: Duration = Duration::from_secs(6);

    // A controller leaves a frozen API server before it loses its Lease.
    const _: () = assert!(
        2 * PROBE_INTERVAL.as_millis() + LATE_AFTER.as_millis() + FAILOVER.as_millis()
            < super::LeaseTimings::UPSTREAM.renew_deadline.as_millis()
    );
    // An API server leaves a frozen etcd leader before it counts etcd as lost.
    const _: () = assert!(PROBE_INTERVAL.as_millis() + FAILOVER.as_millis() < ELECTION.as_millis());
}

/// The timings of a controller's leader Lease.
#[derive(Debug, Clone, Copy)]
pub struct LeaseTimings {
    /// A standby takes a Lease that has not changed for this long.
    pub duration: Duration,
    /// A leader exits if it cannot renew its Lease for this long.
    pub renew_deadline: Duration,
    /// The interval of a leader's renewals. A standby polls every 1.0 to 2.2 of these periods.
    pub retry_period: Duration,
}

impl LeaseTimings {
    /// The defaults of Kubernetes.
    pub const UPSTREAM: Self = Self {
        duration: Duration::from_secs(15),
        renew_deadline: Duration::from_secs(10),
        retry_period: Duration::from_secs(2),
    };
    /// For a single replica with `lowPower`.
    pub const LOW_POWER: Self = Self {
        duration: Duration::from_secs(30),
        renew_deadline: Duration::from_secs(20),
        retry_period: Duration::from_secs(5),
    };
}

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
    /// For children without a proxy. They ping less often, because each ping adds to the CPU usage
    /// of an idle control plane.
    pub const CHILD: Self = Self { idle_seconds: 5, timeout_seconds: 3 };
    /// For a supervisor's proxy. It can give up early, because it chooses the next backend itself.
    pub const PROXY_BACKEND: Self = Self { idle_seconds: 2, timeout_seconds: 3 };

    /// The longest time for which an idle connection outlives its peer.
    pub const fn total_seconds(self) -> u32 {
        self.idle_seconds + self.timeout_seconds
    }

    /// The names and values of the variables that configure client-go, whose defaults add up to 45 s.
    pub fn client_go_variables(self) -> [(&'static str, String); 2] {
        [
            (HTTP2_READ_IDLE_TIMEOUT_SECONDS, self.idle_seconds.to_string()),
            (HTTP2_PING_TIMEOUT_SECONDS, self.timeout_seconds.to_string()),
        ]
    }
}
