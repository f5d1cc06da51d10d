//! Chooses the probes of a member, and judges their results (`docs/design/etcd.md#late-reads`).

use std::time::Duration;

use base_names::Serving;

use crate::DiskMonitor;

/// A read is late at this age. One poll waits no longer.
pub const LATE_AFTER: Duration = Duration::from_millis(1100);
/// How long a read may continue over several polls.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// A member that has served this long without a failure is read from less often.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// The shortest time between two quorum reads, each of which makes all members exchange messages.
const READ_INTERVAL: Duration = Duration::from_millis(1250);
/// A healthy member completes a read within this time.
const FAST_READ: Duration = Duration::from_millis(250);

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

#[derive(Debug, Default)]
pub(super) struct Reads {
    poll_began: Duration,
    /// When the open quorum read was sent.
    open: Option<Duration>,
    is_local_open: bool,
    /// Whether this poll may still send a flush or a local read.
    may_follow_up: bool,
    /// When the first and the last of the current series of successful reads ended.
    series: Option<(Duration, Duration)>,
    /// How long the last successful quorum reads took.
    times: [Duration; 8],
    /// The result of the last quorum read that has ended or is overdue.
    quorum: Option<Result<(), String>>,
    /// The same for local reads, since the member last served.
    local: Option<Result<(), String>>,
    pub(super) last_served: Option<Duration>,
}

impl Reads {
    pub(super) fn begin_poll(&mut self, _disk: &DiskMonitor, now: Duration) -> Option<Probe> {
        (self.poll_began, self.may_follow_up) = (now, true);
        if self.open.is_some() {
            return None;
        }
        if self.series.is_some_and(|(first, last)| last >= first + STABLE_AFTER && now < last + READ_INTERVAL)
        {
            self.last_served = Some(now);
            return None;
        }
        self.open = Some(now);
        Some(Probe::QuorumRead)
    }

    pub(super) fn continue_poll(&mut self, disk: &DiskMonitor, now: Duration) -> Option<Probe> {
        if now >= self.poll_began + LATE_AFTER {
            let patience = self.patience(disk);
            self.local.take_if(|_| self.is_local_open);
            if self.open.is_some_and(|sent| now >= sent + patience) {
                self.quorum = Some(Err(format!("it did not serve a linearizable read within {patience:?}")));
                self.series = None;
            } else if self.ready().is_ok() {
                self.last_served = Some(now);
            }
            return None;
        }
        if !std::mem::take(&mut self.may_follow_up) {
            None
        } else if self.ready().is_ok() {
            (self.open.is_some() && !disk.explains_late_reads()).then_some(Probe::Flush)
        } else {
            (!std::mem::replace(&mut self.is_local_open, true)).then_some(Probe::LocalRead)
        }
    }

    pub(super) fn record(&mut self, probe: Probe, result: Result<Duration, String>, now: Duration) {
        if probe == Probe::LocalRead {
            (self.local, self.is_local_open) = (Some(result.map(drop)), false);
            return;
        }
        self.open = None;
        self.series = result.is_ok().then(|| (self.series.map_or(now, |(first, _)| first), now));
        if let Ok(took) = result {
            self.times.rotate_right(1);
            self.times[0] = took;
            (self.last_served, self.local) = (Some(now), None);
        }
        self.quorum = Some(result.map(drop));
    }

    pub(super) fn wait_until(&self, now: Duration) -> Option<Duration> {
        let until = self.poll_began + if self.may_follow_up { FAST_READ } else { LATE_AFTER };
        ((self.open.is_some() || self.is_local_open) && now < until).then_some(until)
    }

    pub(super) fn serving(&self) -> Serving {
        if self.ready().is_err() {
            Serving::No
        } else if self.open.is_some() {
            Serving::InDoubt
        } else {
            Serving::Promptly
        }
    }

    pub(super) fn ready(&self) -> Result<(), &str> {
        self.quorum.as_ref().ok_or("it has not served a read yet")?.as_ref().copied().map_err(String::as_str)
    }

    /// Whether etcd answers any kind of read.
    pub(super) fn answers(&self) -> Result<(), &str> {
        match &self.local {
            Some(local) if self.ready().is_err() => local.as_ref().copied().map_err(String::as_str),
            _ => self.ready(),
        }
    }

    /// How long the member stays ready while a read is unanswered.
    fn patience(&self, disk: &DiskMonitor) -> Duration {
        if disk.explains_late_reads() {
            return PROBE_TIMEOUT;
        }
        (4 * self.usual_time()).clamp(LATE_AFTER, PROBE_TIMEOUT)
    }

    /// The second slowest of the recent reads, because an election delays one.
    fn usual_time(&self) -> Duration {
        let mut times = self.times;
        times.sort_unstable();
        let [.., second_slowest, _] = times;
        second_slowest
    }
}
