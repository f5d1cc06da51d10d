//! The timeouts and intervals of the lifecycle, with the reasons for their defaults. No I/O.

use std::time::Duration;

/// The timeouts and intervals of the lifecycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timings {
    /// The time from SIGTERM to SIGKILL. The default of 60s is what kube-apiserver needs with open
    /// watches and default flags.
    pub shutdown_timeout: Duration,
    /// The longest time that a component may delay SIGTERM. After it, a stop proceeds and a restart
    /// is postponed. The default is 30s. etcd uses more, because its grace period is 120s.
    pub max_shutdown_delay: Duration,
    /// The time after SIGKILL at which a surviving child fails the supervisor's liveness. The
    /// default is 60s. Even a large process exits within seconds unless it is stuck in the kernel.
    pub kill_timeout: Duration,
    /// The backoff after the first crash. It doubles with each further crash. The default is 200ms.
    pub initial_backoff: Duration,
    /// The longest backoff, before jitter adds up to 50%. The default is 5s.
    pub max_backoff: Duration,
    /// The supervisor exits after this many crashes within the crash window. The default is 5.
    pub max_crashes: usize,
    /// The period in which crashes are counted. A child that runs longer resets the backoff. The
    /// default is 60s.
    pub crash_window: Duration,
    /// The consecutive liveness failures that are required to treat a child as hung. The default is
    /// 3.
    pub liveness_failures: u32,
    /// How long liveness must also have been failing. The default is 30s.
    pub liveness_timeout: Duration,
    /// The same for a child that is busy. The default is 5 minutes, in which kube-apiserver times out
    /// five rounds of requests. kubeadm's liveness probe allows about 2 minutes.
    pub busy_timeout: Duration,
    /// How long liveness may fail for a child that was never ready. The default of 240s matches
    /// kubeadm's startup probe.
    pub startup_timeout: Duration,
    /// The shortest probe interval during startup. The default is 100ms. After about 3s, the
    /// interval grows to 1/32 of the elapsed time, which bounds the delay that it adds to a start.
    pub startup_probe_interval: Duration,
    /// The probe interval after startup. The default is 500ms. Together with the probe timeout, it
    /// keeps the readiness result less than 2s old.
    pub probe_interval: Duration,
    /// The timeout of a probe. The default is 1.4s.
    pub probe_timeout: Duration,
    /// The timeout for [`Supervised::on_exit`](crate::lifecycle::Supervised::on_exit). The default is 5s. At a
    /// stop, the cleanup may also use the rest of the shutdown timeout.
    pub cleanup_timeout: Duration,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            shutdown_timeout: Duration::from_mins(1),
            max_shutdown_delay: Duration::from_secs(30),
            kill_timeout: Duration::from_secs(60),
            initial_backoff: Duration::from_millis(200),
            max_backoff: Duration::from_secs(5),
            max_crashes: 5,
            crash_window: Duration::from_mins(1),
            liveness_failures: 3,
            liveness_timeout: Duration::from_secs(30),
            busy_timeout: Duration::from_mins(5),
            startup_timeout: Duration::from_mins(4),
            startup_probe_interval: Duration::from_millis(100),
            probe_interval: Duration::from_millis(500),
            probe_timeout: Duration::from_millis(1400),
            cleanup_timeout: Duration::from_secs(5),
        }
    }
}
