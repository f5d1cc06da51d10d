//! Tells a lasting overload from a brief one (`docs/design/api-servers.md#load`).

use std::time::Duration;

use base_names::timings::health::STALL;

/// The time of slow work after which the overload is reported. It takes twice as long to end.
const REPORT_AFTER: Duration = STALL.saturating_mul(2);

#[derive(Debug, Default)]
pub(super) struct Overload {
    slow_for: Duration,
    is_reported: bool,
}

impl Overload {
    pub(super) fn pass_time(&mut self, elapsed: Duration, is_slow: bool) {
        self.slow_for = if is_slow {
            (self.slow_for + elapsed).min(REPORT_AFTER)
        } else {
            self.slow_for.saturating_sub(elapsed / 2)
        };

        // Once reported, the overload lasts until the slow time is back at zero.
        self.is_reported = self.slow_for == REPORT_AFTER || (self.is_reported && !self.slow_for.is_zero());
    }

    pub(super) fn is_reported(&self) -> bool {
        self.is_reported
    }
}
