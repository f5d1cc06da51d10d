//! Judges a member's disk by the times of its flushes (`docs/design/etcd.md#slow-disks`). No I/O.

use std::time::Duration;

/// Ten times the 99th percentile that etcd's FAQ recommends, and etcd's heartbeat interval.
pub const SLOW_FLUSH: Duration = Duration::from_millis(100);
/// A disk is hung if one flush takes this long. etcd has failed the write by then.
pub const HUNG_FLUSH: Duration = Duration::from_secs(10);
/// How long the median must reach [`SLOW_FLUSH`] until the disk is slow.
const SLOW_AFTER: Duration = Duration::from_secs(4);
/// How long the median must be below half of [`SLOW_FLUSH`] until the disk has recovered.
const RECOVERED_AFTER: Duration = Duration::from_secs(10);
const SAMPLES: usize = 5;

/// The verdict on a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DiskState {
    /// Most flushes are fast.
    #[default]
    Healthy,
    /// Most flushes are slow, or were until recently.
    Slow,
    /// The current flush has not finished within [`HUNG_FLUSH`].
    Hung,
}

/// The recent flushes of one disk.
#[derive(Debug, Clone, Copy, Default)]
pub struct DiskMonitor {
    /// The latest comes first.
    flushes: [Duration; SAMPLES],
    state: DiskState,
    /// Since when the median has contradicted the state.
    changing_since: Option<Duration>,
}

impl DiskMonitor {
    /// Records a finished flush. `now` is the time on any monotonic clock.
    pub fn record_flush(&mut self, took: Duration, now: Duration) {
        self.flushes.rotate_right(1);
        self.flushes[0] = took;
        let (current, next, after) = match self.state {
            DiskState::Healthy => (DiskState::Healthy, DiskState::Slow, SLOW_AFTER),
            DiskState::Slow | DiskState::Hung => (DiskState::Slow, DiskState::Healthy, RECOVERED_AFTER),
        };
        let since = self.changing_since.unwrap_or(now);
        self.changing_since = self.contradicts(self.median()).then_some(since);
        let has_changed = self.changing_since.take_if(|since| now.saturating_sub(*since) >= after).is_some();
        self.state = if has_changed { next } else { current };
    }

    /// Records that the current flush has not finished within [`HUNG_FLUSH`].
    pub fn record_hang(&mut self) {
        (self.state, self.changing_since) = (DiskState::Hung, None);
    }

    /// The current verdict.
    #[must_use]
    pub fn state(&self) -> DiskState {
        self.state
    }

    /// The flush time by which members are compared. It is the median, unless the latest flush casts
    /// doubt on the state. Disks that slow down or recover together thus never appear far apart.
    #[must_use]
    pub fn flush_time(&self) -> Duration {
        match self.state {
            DiskState::Healthy => self.median().max(self.flushes[0]),
            DiskState::Slow => self.median().min(self.flushes[0]),
            DiskState::Hung => HUNG_FLUSH,
        }
    }

    /// Whether the disk is working, and slow enough to delay reads. One slow flush is enough, because
    /// reads are late long before the verdict changes.
    #[must_use]
    pub fn explains_late_reads(&self) -> bool {
        match self.state {
            DiskState::Healthy => self.flush_time() >= SLOW_FLUSH,
            DiskState::Slow => true,
            DiskState::Hung => false,
        }
    }

    /// The longest of the recent flushes.
    #[must_use]
    pub fn longest_flush(&self) -> Duration {
        self.flushes.into_iter().max().unwrap_or_default()
    }

    /// The time until the next measurement. A slow disk has no I/O to spare.
    #[must_use]
    pub fn interval(&self) -> Duration {
        Duration::from_secs(match self.state {
            _ if self.changing_since.is_some() || self.contradicts(self.flushes[0]) => 1,
            DiskState::Healthy => 3,
            DiskState::Slow | DiskState::Hung => 6,
        })
    }

    fn contradicts(&self, flush: Duration) -> bool {
        if self.state == DiskState::Healthy { flush >= SLOW_FLUSH } else { flush < SLOW_FLUSH / 2 }
    }

    fn median(&self) -> Duration {
        let mut sorted = self.flushes;
        sorted.sort_unstable();
        sorted[SAMPLES / 2]
    }
}

#[cfg(test)]
mod tests {
    use super::DiskState::{Healthy, Hung, Slow};
    use super::*;

    /// The states through which `disk` passes with one flush per second.
    fn states(mut disk: DiskMonitor, milliseconds: &[u64]) -> Vec<DiskState> {
        let mut states = vec![disk.state()];
        for (now, took) in (0..).zip(milliseconds) {
            disk.record_flush(Duration::from_millis(*took), Duration::from_secs(now));
            states.push(disk.state());
        }
        states.dedup();
        states
    }

    #[test]
    fn short_bursts_are_ignored() {
        assert_eq!(states(DiskMonitor::default(), &[900, 900, 900, 900, 2, 2, 2].repeat(20)), [Healthy]);
    }

    #[test]
    fn a_disk_near_the_threshold_does_not_flap() {
        let flushes = [[120; 20], [70; 20]].concat().repeat(5);
        assert_eq!(states(DiskMonitor::default(), &flushes), [Healthy, Slow]);
    }

    #[test]
    fn the_first_slow_flush_explains_late_reads_and_a_hang_does_not() {
        let mut disk = DiskMonitor::default();
        for (milliseconds, explains) in [(2, false), (350, true), (2, false), (350, true)] {
            disk.record_flush(Duration::from_millis(milliseconds), Duration::ZERO);
            assert_eq!(disk.explains_late_reads(), explains);
        }
        disk.record_hang();
        assert!(!disk.explains_late_reads());
    }

    #[test]
    fn a_hung_disk_needs_time_to_recover() {
        let mut disk = DiskMonitor::default();
        disk.record_hang();
        assert_eq!(states(disk, &[2; 10]), [Hung, Slow]);
        assert_eq!(states(disk, &[2; 11]), [Hung, Slow, Healthy]);
    }
}
