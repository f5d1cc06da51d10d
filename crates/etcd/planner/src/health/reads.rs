//! Chooses the probes of a member, and judges their results (`docs/design/etcd.md#late-reads`).
//! At most one read is open, and no result shortens the interval.

use std::time::Duration;

use base_names::Serving;
use base_names::timings::health::READ_TIMEOUT;

use crate::DiskMonitor;

/// A quorum read is late at this age, which is just above etcd's election timeout. One poll waits no longer.
pub const LATE_AFTER: Duration = Duration::from_millis(1100);
/// The shortest time between two quorum reads, each of which makes all members exchange messages. That is
/// every third poll.
pub(super) const READ_INTERVAL: Duration = Duration::from_millis(1250);
/// A read is overdue once it has taken this many times as long as usual.
const MARGIN: u32 = 4;
/// A healthy member completes a read within this time.
const FAST_READ: Duration = LATE_AFTER.checked_div(MARGIN).unwrap();

/// A request that the decision needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// A linearizable read.
    QuorumRead,
    /// A read that needs no quorum. It tells a hung member from one that waits for its peers.
    LocalRead,
    /// The next measurement of the disk, ahead of time. It has no response.
    Flush,
}

/// A read that has no response yet.
#[derive(Debug, Clone, Copy)]
struct OpenRead {
    probe: Probe,
    sent: Duration,
}

/// The reads of one etcd process. All times are on one monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Reads {
    poll_began: Duration,
    open: Option<OpenRead>,
    next_quorum_read: Duration,
    /// Whether the last read was a quorum read that failed.
    needs_local_read: bool,
    /// When the disk is measured if the open read is still unanswered.
    flush_at: Option<Duration>,
    /// How long the last successful quorum reads took, the latest first. Unused entries are zero.
    times: [Duration; 8],
    /// The result of the last quorum read that has ended or is overdue.
    quorum: Option<Result<(), String>>,
    /// The result of the last local read, unless the member has served since or the next one is late.
    local: Option<Result<(), String>>,
    pub(super) last_served: Option<Duration>,
}

impl Reads {
    /// Starts a poll, and returns the probe to send. That is a quorum read if one is due.
    pub(super) fn begin_poll(&mut self, disk: &DiskMonitor, now: Duration) -> Option<Probe> {
        self.poll_began = now;
        // A starting member is read at each poll, because its first answer ends the start.
        let is_due = now >= self.next_quorum_read || self.last_served.is_none();
        if self.open.is_some() || self.needs_local_read || !is_due {
            return self.continue_poll(disk, now);
        }

        // The disk may slow down just now. A measurement shows that before the read is late.
        let is_fast = self.serving() == Serving::Promptly && !disk.explains_late_reads();
        self.flush_at = is_fast.then_some(now + FAST_READ);

        self.next_quorum_read = now + READ_INTERVAL;
        self.open = Some(OpenRead { probe: Probe::QuorumRead, sent: now });
        Some(Probe::QuorumRead)
    }

    /// Judges the open read by its age, and returns a local read or a flush if one is due.
    pub(super) fn continue_poll(&mut self, disk: &DiskMonitor, now: Duration) -> Option<Probe> {
        self.judge_open_read(disk, now);

        if self.needs_local_read {
            self.needs_local_read = false;
            self.open = Some(OpenRead { probe: Probe::LocalRead, sent: now });
            return Some(Probe::LocalRead);
        }
        if self.flush_at.is_some_and(|at| now >= at) {
            self.flush_at = None;
            return Some(Probe::Flush);
        }
        None
    }

    /// Ends the validity of the last result once the open read has taken too long.
    fn judge_open_read(&mut self, disk: &DiskMonitor, now: Duration) {
        let patience = self.patience(disk);
        match self.open {
            Some(OpenRead { probe: Probe::QuorumRead, sent }) if now >= sent + patience => {
                self.quorum = Some(Err(format!(
                    "it did not serve a linearizable read within {patience:.1?}, which needs a quorum"
                )));
            }
            // The previous local read no longer shows that etcd responds.
            Some(OpenRead { probe: Probe::LocalRead, sent }) if now >= sent + LATE_AFTER => self.local = None,
            // No read is overdue, so a ready member still counts as serving.
            _ if self.why_unready().is_none() => self.last_served = Some(now),
            _ => {}
        }
    }

    /// Records the response to the open read.
    pub(super) fn record(&mut self, probe: Probe, result: Result<Duration, String>, now: Duration) {
        self.open = None;
        self.flush_at = None;

        if probe == Probe::LocalRead {
            self.local = Some(result.map(drop));
            return;
        }

        self.needs_local_read = result.is_err();
        if let Ok(took) = result {
            self.times.rotate_right(1);
            self.times[0] = took;
            self.last_served = Some(now);
            self.local = None;
        }
        self.quorum = Some(result.map(drop));
    }

    /// Until when the poll waits for the open read. `None` if there is nothing left to wait for.
    pub(super) fn wait_until(&self, now: Duration) -> Option<Duration> {
        let until = self.flush_at.unwrap_or(self.poll_began + LATE_AFTER);
        (self.open.is_some() && now < until).then_some(until)
    }

    pub(super) fn serving(&self) -> Serving {
        if self.why_unready().is_some() {
            Serving::No
        } else if self.open.is_some() {
            Serving::InDoubt
        } else if self.usual_time() > FAST_READ {
            Serving::Slowly
        } else {
            Serving::Promptly
        }
    }

    pub(super) fn why_unready(&self) -> Option<&str> {
        let Some(result) = &self.quorum else { return Some("it has not served a read yet") };
        result.as_ref().err().map(String::as_str)
    }

    /// Returns `None` if etcd answers any kind of read.
    pub(super) fn why_unresponsive(&self) -> Option<&str> {
        match &self.local {
            Some(local) if self.why_unready().is_some() => local.as_ref().err().map(String::as_str),
            _ => self.why_unready(),
        }
    }

    /// How long the member stays ready while a read is unanswered.
    fn patience(&self, disk: &DiskMonitor) -> Duration {
        if disk.explains_late_reads() {
            return READ_TIMEOUT;
        }
        (MARGIN * self.usual_time()).clamp(LATE_AFTER, READ_TIMEOUT)
    }

    /// How long a quorum read usually takes. The slowest of the recent reads is ignored, because an
    /// election delays one.
    fn usual_time(&self) -> Duration {
        let mut times = self.times;
        times.sort_unstable();
        let [.., second_slowest, _] = times;
        second_slowest
    }
}
