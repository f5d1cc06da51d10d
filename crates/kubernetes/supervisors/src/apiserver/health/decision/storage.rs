//! Finds a child that passes /readyz but cannot read objects (`docs/design/api-servers.md#storage`).

use std::time::Duration;

use base_names::timings::health::STALL;

/// How long reads must fail before clients should use another replica. The next read falls within
/// this time, so one failure has no effect, and replicas with the same fault have reported it by then.
const FAILING_AFTER: Duration = Duration::from_secs(8);
/// How long all reads must succeed before the child returns to its Service.
const RETURN_AFTER: Duration = FAILING_AFTER.saturating_mul(2);
/// How long reads must fail before a restart is due.
const RESTART_AFTER: Duration = FAILING_AFTER.saturating_mul(3);

const _: () = assert!(FAILING_AFTER.as_millis() > STALL.as_millis());

#[derive(Debug, Default)]
pub(super) struct Storage {
    read_failed: bool,
    /// Whether /readyz has passed promptly since the reads began to fail. Otherwise the rules for a slow
    /// child or a lost etcd apply.
    checks_pass: bool,
    /// How long reads have failed while /readyz passed. Once it reaches [`FAILING_AFTER`], only
    /// [`RETURN_AFTER`] without a failure resets it.
    failed_for: Duration,
    /// The time since reads began to succeed again.
    passed_for: Duration,
}

impl Storage {
    pub(super) fn record_read(&mut self, passed: bool) {
        if !self.read_failed {
            // A /readyz from before the first failed read says nothing about that failure.
            self.checks_pass = false;
        }
        self.read_failed = !passed;

        if passed && !self.is_failing() {
            self.failed_for = Duration::ZERO;
        }
    }

    pub(super) fn record_checks(&mut self, passed_promptly: bool) {
        self.checks_pass = passed_promptly;
    }

    pub(super) fn pass_time(&mut self, elapsed: Duration, child_responds: bool) {
        self.passed_for = if self.read_failed { Duration::ZERO } else { self.passed_for + elapsed };
        if self.read_failed && self.checks_pass && child_responds {
            self.failed_for += elapsed;
        } else if self.passed_for >= RETURN_AFTER {
            self.failed_for = Duration::ZERO;
        }
    }

    pub(super) fn read_failed(&self) -> bool {
        self.read_failed
    }

    /// Returns whether no other process may rely on this child.
    pub(super) fn is_suspect(&self) -> bool {
        !self.failed_for.is_zero()
    }

    /// Returns whether clients should use another replica, even a slow one.
    pub(super) fn is_failing(&self) -> bool {
        self.failed_for >= FAILING_AFTER
    }

    pub(super) fn is_restart_due(&self) -> bool {
        self.read_failed && self.failed_for >= RESTART_AFTER
    }
}
