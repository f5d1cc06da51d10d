//! Computes the [`Routing`] from probe results and elapsed time. No I/O.
//!
//! The probes may be wrong, or all backends may be slow. A backend therefore keeps its connections unless
//! it has stalled or another is steadily better (`docs/design/supervisors.md#timeouts`).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// How long to wait for the next leader. An election takes one to two seconds, or twice that after
/// a split vote.
const NEXT_LEADER_TIMEOUT: Duration = Duration::from_millis(3500);

/// How long to wait for the leader's own probe result after another backend has shown that a leader
/// exists. All backends are probed at the same time.
const LEADER_PROBE_WAIT: Duration = Duration::from_millis(150);

/// How long to wait for a terminating leader to transfer leadership, from the start of the probe that
/// failed. The transfer follows 0.1 s after the last watch has closed, and drops forwarded writes.
/// The slowest of our clients is the backup, which closes its watch within 2 s.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// A probe that passes within this time is prompt. It is a third of the probe's timeout, so that
/// backends which are all near that timeout do not count as better than each other.
pub(crate) const PROMPT_WITHIN: Duration = Duration::from_millis(500);
/// How long a backend's probes must have been prompt to make it better than one that fails. That fits
/// between the end of an election and a [`DisconnectAfter`] of 3 s.
const PROMPT_FOR: Duration = Duration::from_secs(1);
/// The same for a backend whose probes pass, but late.
const SERVING_FOR: Duration = Duration::from_secs(10);

/// How long a failing backend must have sent its clients nothing, so that any serving backend is better.
/// That exceeds the 5 s that a Lease renewal may take, and leaves time within the renew deadline of 10 s.
const STALLED_FOR: Duration = Duration::from_secs(6);

/// A backend is known to be slow if two of its probes have passed late within this time. One is not
/// enough, because an election delays one.
const SLOW_WINDOW: Duration = Duration::from_secs(30);
/// How long such a backend may miss its probes while it keeps answering clients. A slow etcd member
/// needs about 5 s after a handover to move its clients without failing their writes.
const SLOW_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of probing a backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackendState {
    /// The backend is serving.
    Serving,
    /// The backend is serving, and the other backends only forward requests to it.
    Leader,
    /// The backend responds, but is not serving for the given reason.
    NotServing(String),
    /// The backend does not respond. Contains the error.
    Unresponsive(String),
}

impl BackendState {
    pub(crate) fn serves(&self) -> bool {
        matches!(self, Self::Serving | Self::Leader)
    }
}

/// How long a backend may fail before its open connections are closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DisconnectAfter {
    /// The timeout for an unresponsive backend.
    pub unresponsive: Duration,
    /// The timeout for a backend that is not serving. Use `None` if draining backends report this.
    pub not_serving: Option<Duration>,
    /// The idle timeout for connections to a backend that rejects new connections. Use `None` if
    /// its last requests may take long.
    pub terminating: Option<Duration>,
}

/// Where new connections go, and which open connections are closed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Routing {
    /// The backends that new connections may use.
    pub usable: Vec<SocketAddr>,
    /// The usable backend that new connections should prefer.
    pub preference: Preference,
    /// The backends whose open connections are closed.
    pub lost: Vec<SocketAddr>,
    /// Whether the usable backends are known to be serving, rather than a last resort. This may be
    /// the only field that changes when the first backend starts serving, and waiters depend on it.
    pub serving: bool,
}

/// The preferred backend for a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Preference {
    /// All usable backends are equal.
    #[default]
    Any,
    /// The current leader.
    Leader(SocketAddr),
    /// Wait for the next leader. Followers might forward requests to the leader that is gone.
    NextLeader,
}

/// The known backends and their last probe results.
#[derive(Debug, Clone)]
pub(crate) struct Pool {
    disconnect_after: DisconnectAfter,
    known: BTreeMap<SocketAddr, Option<LastProbe>>,
    /// Set after the leader was lost, until another is known.
    leaderless: Option<Leaderless>,
    /// The start of the current outage of all backends.
    outage_since: Option<Duration>,
    /// The end of the last outage that exceeded the `unresponsive` timeout. Probes that started
    /// earlier cannot mark a backend as lost.
    counts_from: Duration,
    /// When each backend with open connections last sent anything on one of them.
    pub(crate) last_received: BTreeMap<SocketAddr, Duration>,
}

/// The wait for the next leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Leaderless {
    since: Duration,
    /// The earliest end if the old leader turns out to be alive.
    transfer_deadline: Duration,
    until: Duration,
}

impl Leaderless {
    /// A probe that timed out has already used up part of the wait for a transfer. An unreachable
    /// leader therefore delays no client beyond the moment when its connections are closed.
    fn new(probed_at: Duration, now: Duration) -> Self {
        let transfer_deadline = probed_at + LEADER_TRANSFER_TIMEOUT;
        Self { since: now, transfer_deadline, until: now + NEXT_LEADER_TIMEOUT }
    }
}

/// The last probe result, when that probe started, and since when the results are of this kind.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LastProbe {
    state: BackendState,
    probed_at: Duration,
    since: Duration,
    /// Since when all probes have passed promptly.
    prompt_since: Option<Duration>,
    /// When the last two probes that passed late have ended, the earlier one first.
    late_passes: [Option<Duration>; 2],
    /// Whether the backend was the leader when it last served.
    was_leader: bool,
    /// Whether all other backends have failed too since it last served. That suggests a common cause, such
    /// as a slow etcd behind all API servers. It excuses no leader, whose own failure stops the others.
    shares_failure: bool,
}

impl LastProbe {
    /// Returns whether this backend has served steadily while `failing` did not.
    fn is_better_than(&self, failing: &Self) -> bool {
        let overlap = |since: Duration| self.probed_at.saturating_sub(since.max(failing.since));
        self.prompt_since.is_some_and(|since| overlap(since) >= PROMPT_FOR)
            || (self.state.serves() && overlap(self.since) >= SERVING_FOR)
    }
}

impl Pool {
    pub(crate) fn new(disconnect_after: DisconnectAfter) -> Self {
        Self {
            disconnect_after,
            known: BTreeMap::new(),
            leaderless: None,
            outage_since: None,
            counts_from: Duration::ZERO,
            last_received: BTreeMap::new(),
        }
    }

    /// Replaces the set of backends. Backends that remain keep their state.
    pub(crate) fn found(&mut self, addresses: impl IntoIterator<Item = SocketAddr>, now: Duration) {
        let led = self.leader().is_some();
        let mut before = std::mem::take(&mut self.known);
        self.known =
            addresses.into_iter().map(|address| (address, before.remove(&address).flatten())).collect();
        if led && self.leader().is_none() {
            self.leaderless = Some(Leaderless::new(now, now));
        }
        self.track_outage(now);
    }

    fn track_outage(&mut self, now: Duration) {
        if !self.any_serving() {
            self.outage_since.get_or_insert(now);
            if self.known.values().all(Option::is_some) {
                self.known.values_mut().flatten().for_each(|seen| seen.shares_failure = !seen.was_leader);
            }
        } else if let Some(since) = self.outage_since.take()
            && now.saturating_sub(since) >= self.disconnect_after.unresponsive
        {
            self.counts_from = now;
        }
    }

    /// Records a probe that started at `probed_at` and finished at `now`. Both are durations since
    /// a fixed moment. Returns whether the kind of result has changed.
    ///
    /// A backend can serve only while there is a leader. A successful probe that started after the
    /// leader was lost therefore shortens the wait for the next leader: either a new leader is
    /// about to respond too, or the old one is alive and only closing its connections.
    pub(crate) fn record_probe(
        &mut self,
        address: SocketAddr,
        state: BackendState,
        probed_at: Duration,
        now: Duration,
    ) -> bool {
        let led = self.leader().is_some();
        let Some(entry) = self.known.get_mut(&address) else { return false };
        let same_kind = entry
            .as_ref()
            .is_some_and(|seen| std::mem::discriminant(&seen.state) == std::mem::discriminant(&state));
        let since = entry.as_ref().filter(|_| same_kind).map_or(probed_at, |seen| seen.since);
        let serves = state.serves();
        let is_prompt = serves && now.saturating_sub(probed_at) <= PROMPT_WITHIN;
        let prompt_since =
            is_prompt.then(|| entry.as_ref().and_then(|seen| seen.prompt_since).unwrap_or(probed_at));
        let [earlier, later] = entry.as_ref().map_or([None; 2], |seen| seen.late_passes);
        // A probe can collect the response that the previous one missed, and then only looks prompt.
        let follows_miss =
            entry.as_ref().is_some_and(|seen| matches!(seen.state, BackendState::Unresponsive(_)));
        let late_passes =
            if serves && (follows_miss || !is_prompt) { [later, Some(now)] } else { [earlier, later] };
        let (was_leader, shares_failure) = match entry {
            Some(seen) if !serves => (seen.was_leader, seen.shares_failure),
            _ => (state == BackendState::Leader, false),
        };
        *entry = Some(LastProbe {
            state,
            probed_at,
            since,
            prompt_since,
            late_passes,
            was_leader,
            shares_failure,
        });
        if self.leader().is_some() {
            self.leaderless = None;
        } else if led {
            self.leaderless = Some(Leaderless::new(probed_at, now));
        } else if let Some(wait) = &mut self.leaderless
            && serves
            && probed_at >= wait.since
        {
            wait.until = wait.until.min(wait.transfer_deadline.max(now + LEADER_PROBE_WAIT));
        }
        self.track_outage(now);
        !same_kind
    }

    /// Returns the routing at `now`.
    pub(crate) fn routing(&self, now: Duration) -> Routing {
        let of = |wanted: &dyn Fn(Option<&LastProbe>) -> bool| -> Vec<SocketAddr> {
            self.known.iter().filter(|(_, seen)| wanted(seen.as_ref())).map(|(address, _)| *address).collect()
        };
        let preference = self.preference(now);
        let serving = of(&|seen| seen.is_some_and(|seen| seen.state.serves()));
        if !serving.is_empty() {
            let lost = self.known.keys().copied().filter(|address| self.is_lost(*address, now)).collect();
            return Routing { usable: serving, preference, lost, serving: true };
        }
        let responsive =
            of(&|seen| !seen.is_some_and(|seen| matches!(seen.state, BackendState::Unresponsive(_))));
        let usable = if responsive.is_empty() { of(&|_| true) } else { responsive };
        Routing { usable, preference, lost: Vec::new(), serving: false }
    }

    fn preference(&self, now: Duration) -> Preference {
        match self.leader() {
            Some(leader) => Preference::Leader(leader),
            None if self.awaits_leader(now) => Preference::NextLeader,
            None => Preference::Any,
        }
    }

    /// Returns whether new connections should wait for the next leader. The wait is bounded,
    /// because the leader may be unreachable from here.
    pub(crate) fn awaits_leader(&self, now: Duration) -> bool {
        self.leaderless.is_some_and(|wait| now < wait.until)
    }

    fn leader(&self) -> Option<SocketAddr> {
        let leads =
            |seen: &Option<LastProbe>| seen.as_ref().is_some_and(|seen| seen.state == BackendState::Leader);
        self.known.iter().find(|(_, seen)| leads(seen)).map(|(address, _)| *address)
    }

    /// Returns how long a backend may stay in this state and keep its connections.
    fn timeout(&self, seen: &LastProbe) -> Option<Duration> {
        match &seen.state {
            BackendState::Serving | BackendState::Leader => None,
            BackendState::NotServing(_) => self.disconnect_after.not_serving,
            BackendState::Unresponsive(_) => Some(self.disconnect_after.unresponsive),
        }
    }

    fn is_lost(&self, address: SocketAddr, now: Duration) -> bool {
        let Some(Some(seen)) = self.known.get(&address) else { return false };
        let Some(timeout) = self.timeout(seen) else { return false };
        let idle = self.last_received.get(&address).map(|at| now.saturating_sub(*at));
        let has_stalled = idle.is_some_and(|idle| idle >= STALLED_FOR);
        let is_only_slow = idle.is_none_or(|idle| idle < timeout)
            && (seen.shares_failure || seen.late_passes[0].is_some_and(|at| now < at + SLOW_WINDOW));
        seen.probed_at >= self.counts_from
            && now >= seen.since + if is_only_slow { SLOW_TIMEOUT } else { timeout }
            && (has_stalled || self.known.values().flatten().any(|other| other.is_better_than(seen)))
    }

    /// Returns whether the next probes decide about the connections of a backend that has just failed.
    pub(crate) fn is_comparing(&self, now: Duration) -> bool {
        let has_just_failed =
            |seen: &LastProbe| self.timeout(seen).is_some() && now < seen.since + STALLED_FOR;
        self.any_serving()
            && self.known.iter().any(|(address, seen)| {
                seen.as_ref().is_some_and(has_just_failed) && !self.is_lost(*address, now)
            })
    }

    pub(crate) fn any_serving(&self) -> bool {
        self.known.values().flatten().any(|seen| seen.state.serves())
    }

    /// Returns all backends and whether each is the leader, or none unless all are serving.
    pub(crate) fn all_serving(&self) -> BTreeMap<SocketAddr, bool> {
        let serving = |(address, seen): (&SocketAddr, &Option<LastProbe>)| {
            let state = &seen.as_ref()?.state;
            state.serves().then_some((*address, *state == BackendState::Leader))
        };
        self.known.iter().map(serving).collect::<Option<_>>().unwrap_or_default()
    }

    /// Describes the state of all backends in one line.
    pub(crate) fn summary(&self) -> String {
        let one = |(address, seen): (&SocketAddr, &Option<LastProbe>)| match seen
            .as_ref()
            .map(|seen| &seen.state)
        {
            None => format!("{address} was not probed yet"),
            Some(BackendState::Serving) => format!("{address} is serving"),
            Some(BackendState::Leader) => format!("{address} is the leader"),
            Some(BackendState::NotServing(why)) => format!("{address} is not serving: {why}"),
            Some(BackendState::Unresponsive(why)) => format!("{address} is unresponsive: {why}"),
        };
        self.known.iter().map(one).collect::<Vec<_>>().join("; ")
    }
}

#[cfg(test)]
mod tests;
