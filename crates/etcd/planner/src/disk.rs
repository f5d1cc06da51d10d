//! Judges a member's disk by the times of its flushes (`docs/design/etcd.md#slow-disks`). No I/O.

use std::time::Duration;

/// Ten times the 99th percentile that etcd's FAQ recommends, and etcd's heartbeat interval.
pub const SLOW_FLUSH: Duration = Duration::from_millis(100);
/// A disk is hung if one flush takes this long. etcd has failed the write by then.
pub const HUNG_FLUSH: Duration = Duration::from_secs(10);
/// The time between two measurements.
const INTERVAL: Duration = Duration::from_secs(3);
/// How long a disk must have been reported as slow until its member hands over. A handover fails writes,
/// and a slow disk only delays them. With the time to notice the disk and to restart, this is under a minute.
const LEAVE_AFTER: Duration = Duration::from_secs(40);
/// A disk is slow after this many slow flushes in a row.
const SLOW_SAMPLES: usize = 3;
/// It has recovered after this many flushes in a row below half of [`SLOW_FLUSH`].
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
    /// When the disk was last healthy, or recovering with mostly fast flushes.
    healthy_until: Duration,
}

impl DiskMonitor {
    /// Records a finished flush. `now` is the time on any monotonic clock.
    pub fn record_flush(&mut self, took: Duration, now: Duration) {
        self.flushes.rotate_right(1);
        self.flushes[0] = took;

        let is_recovering = took < SLOW_FLUSH && self.median() < SLOW_FLUSH;
        if self.state == DiskState::Healthy || is_recovering {
            self.healthy_until = now;
        }

        // The two thresholds differ, so that a disk near the limit does not keep changing its
        // state.
        let is_slow = if self.state == DiskState::Healthy {
            self.flushes[..SLOW_SAMPLES].iter().all(|it| *it >= SLOW_FLUSH)
        } else {
            self.longest_flush() >= SLOW_FLUSH / 2
        };
        self.state = if is_slow { DiskState::Slow } else { DiskState::Healthy };
    }

    /// Records that the current flush has not finished within [`HUNG_FLUSH`].
    pub fn record_hang(&mut self) {
        self.state = DiskState::Hung;
    }

    /// Whether the disk has been slow for so long that a handover is cheaper than waiting. This is
    /// false for a hung disk: etcd can then neither transfer its leadership nor stop, and the other
    /// members hold an election at once.
    pub fn is_worth_leaving(&self, now: Duration) -> bool {
        self.state == DiskState::Slow
            && self.flush_time() >= SLOW_FLUSH
            && now >= self.healthy_until + LEAVE_AFTER
    }

    /// The current verdict.
    pub fn state(&self) -> DiskState {
        self.state
    }

    /// The flush time by which members are compared. It is the median, unless the latest flush of a
    /// healthy disk is slower, or that of a slow disk is faster. The median lags behind, so disks that
    /// slow down or recover together would otherwise appear far apart.
    pub fn flush_time(&self) -> Duration {
        match self.state {
            DiskState::Healthy => self.median().max(self.latest_flush()),
            DiskState::Slow => self.median().min(self.latest_flush()),
            DiskState::Hung => HUNG_FLUSH,
        }
    }

    /// Whether the disk is working, and slow enough to delay reads. One slow flush is enough, because
    /// reads are late long before the verdict changes.
    pub fn explains_late_reads(&self) -> bool {
        match self.state {
            DiskState::Healthy => self.flush_time() >= SLOW_FLUSH,
            DiskState::Slow => true,
            DiskState::Hung => false,
        }
    }

    /// The longest of the recent flushes.
    pub fn longest_flush(&self) -> Duration {
        self.flushes.into_iter().max().unwrap_or_default()
    }

    /// The time until the next measurement. It is longer for a slow disk, which has no I/O to spare.
    pub fn interval(&self) -> Duration {
        let is_still_slow = self.state != DiskState::Healthy && self.latest_flush() >= SLOW_FLUSH;
        if is_still_slow { 2 * INTERVAL } else { INTERVAL }
    }

    fn latest_flush(&self) -> Duration {
        self.flushes[0]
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

    /// The states through which `disk` passes.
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
        assert_eq!(states(DiskMonitor::default(), &[900, 900, 2].repeat(20)), [Healthy]);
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
    fn the_time_between_two_slow_periods_does_not_count_towards_a_handover() {
        let is_due = |milliseconds: &[&[u64]]| {
            let (mut disk, mut now) = (DiskMonitor::default(), Duration::ZERO);
            milliseconds.concat().into_iter().any(|took| {
                now += disk.interval();
                disk.record_flush(Duration::from_millis(took), now);
                disk.is_worth_leaving(now)
            })
        };
        assert!(!is_due(&[&[350; 5], &[2; 4], &[350; 4]]));
        assert!(!is_due(&[&[350; 5], &[60; 200], &[350; 4]]));
        assert!(is_due(&[&[350; 5], &[60; 200], &[350; 8]]));
        assert!(is_due(&[&[350; 5], &[2], &[350; 5]]));
    }

    #[test]
    fn a_hung_disk_needs_time_to_recover() {
        let mut disk = DiskMonitor::default();
        disk.record_hang();
        assert_eq!(states(disk, &[10_000, 2, 2, 2, 2]), [Hung, Slow]);
        assert_eq!(states(disk, &[10_000, 2, 2, 2, 2, 2]), [Hung, Slow, Healthy]);
    }
}
