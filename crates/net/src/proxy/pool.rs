//! A proxy's decision: when to probe each backend, and where connections go
//! (`docs/design/supervisors.md#proxy`). Times are measured from any fixed point. No I/O.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use base_names::timings::LeaseTimings;
use base_names::timings::health::{self, FAILOVER};

use crate::proxy::routing::{BackendState, Preference, Routing};

/// The interval during a search for the leader, and the shortest pause between two probes.
const SEARCH_INTERVAL: Duration = Duration::from_millis(100);
/// The probe interval of a starting backend is the time of its start so far, divided by this.
const START_INTERVAL_DIVISOR: u32 = 16;
/// A probe that passes within this time is prompt.
pub const PROMPT_WITHIN: Duration = Duration::from_millis(500);
/// A backend is unresponsive while its probe is older than this, or twice this if the backend is slow.
const OVERDUE_AFTER: Duration = PROMPT_WITHIN.saturating_mul(3);
/// The same for a leader that is not slow. Its followers start an election after this time.
const LEADER_OVERDUE_AFTER: Duration = Duration::from_secs(1);
/// How long a slow backend may fail while it answers its clients. Waiting longer is of no use,
/// because a controller has lost its Lease by then.
const SLOW_TIMEOUT: Duration = LeaseTimings::UPSTREAM.renew_deadline;
/// A backend is slow if two probes have passed late within this time. An election delays only one.
const SLOW_WINDOW: Duration = SLOW_TIMEOUT.saturating_mul(3);
/// How long new calls wait for the next leader. An election takes one to two seconds, or twice that
/// after a split vote.
pub const LEADER_WAIT: Duration = Duration::from_millis(3500);
/// How long new calls wait although a follower serves. A leader that is stopping hands over within this
/// time, and drops what its followers forward meanwhile.
const HANDOVER_WAIT: Duration = Duration::from_secs(1);

/// The known backends, and the history of their probes.
#[derive(Debug, Clone)]
pub(crate) struct Pool {
    known: BTreeMap<SocketAddr, Backend>,
    /// Set after the leader was lost, until another is known.
    leaderless: Option<Leaderless>,
    /// When each backend with open connections last sent anything on one of them.
    pub(crate) last_received: BTreeMap<SocketAddr, Duration>,
    /// Whether all backends count as in use.
    uses_all: bool,
}

/// The search for the next leader.
#[derive(Debug, Clone, Copy)]
struct Leaderless {
    former_leader: SocketAddr,
    since: Duration,
}

#[derive(Debug, Clone, Default)]
struct Backend {
    /// `None` until the first probe has ended or is overdue.
    state: Option<BackendState>,
    /// The start of the latest probe.
    probed_at: Duration,
    /// The end of the last probe that has ended.
    ended_at: Duration,
    is_probing: bool,
    /// Whether a client's connection has failed since `probed_at`.
    connection_failed: bool,
    /// The start of the first probe in a row that did not pass.
    failing_since: Option<Duration>,
    /// The start of the last probe that passed.
    passed_at: Duration,
    /// Since when all probes have passed promptly.
    prompt_since: Option<Duration>,
    /// Since when probes have passed, with no failure as long as the timeout.
    working_since: Duration,
    /// The end of the last probe that passed late.
    last_late_pass: Option<Duration>,
    /// The end of the late pass before that one.
    previous_late_pass: Option<Duration>,
    /// Whether the backend was the leader when it last served.
    was_leader: bool,
    /// Since when all probes have reported that the backend is the leader.
    leads_since: Option<Duration>,
}

impl Backend {
    fn serves(&self) -> bool {
        self.state.as_ref().is_some_and(BackendState::serves)
    }

    fn leads(&self) -> bool {
        self.state == Some(BackendState::Leader)
    }

    fn is_unresponsive(&self) -> bool {
        matches!(self.state, Some(BackendState::Unresponsive(_)))
    }

    /// Returns whether two probes have passed late within [`SLOW_WINDOW`].
    fn is_slow(&self, now: Duration) -> bool {
        self.previous_late_pass.is_some_and(|at| now < at + SLOW_WINDOW)
    }

    /// Returns whether the backend is not known to serve, or its open probe is late.
    fn is_in_doubt(&self, now: Duration) -> bool {
        !self.serves() || (self.is_probing && now >= self.probed_at + PROMPT_WITHIN)
    }

    /// Returns when the open probe makes this backend unresponsive. Returns `None` if no probe is
    /// open, or if the backend already is unresponsive.
    fn overdue_at(&self, now: Duration) -> Option<Duration> {
        if !self.is_probing || self.is_unresponsive() {
            return None;
        }

        let timeout = if self.is_slow(now) {
            2 * OVERDUE_AFTER
        } else if self.leads() {
            LEADER_OVERDUE_AFTER
        } else {
            OVERDUE_AFTER
        };
        Some(self.probed_at + timeout)
    }

    /// Returns whether the backend promptly responds that it does not serve, as it does while it
    /// starts.
    fn is_starting(&self) -> bool {
        matches!(self.state, Some(BackendState::NotServing(_)))
            && self.ended_at <= self.probed_at + PROMPT_WITHIN
    }

    /// Records a probe that has passed. If it ends a failure that has lasted for [`FAILOVER`],
    /// `working_since` starts again.
    fn record_pass(&mut self, state: &BackendState, now: Duration) {
        let is_prompt = *state != BackendState::Slow && now <= self.probed_at + PROMPT_WITHIN;
        if is_prompt {
            self.prompt_since.get_or_insert(self.probed_at);
        } else {
            self.prompt_since = None;
            self.previous_late_pass = self.last_late_pass;
            self.last_late_pass = Some(now);
        }

        let was_interrupted = self.failing_since.is_some_and(|since| now >= since + FAILOVER);
        if was_interrupted || self.state.is_none() {
            self.working_since = now;
        }

        self.failing_since = None;
        self.passed_at = self.probed_at;
        self.was_leader = *state == BackendState::Leader;
    }

    /// Records a probe that has failed.
    fn record_failure(&mut self, state: &BackendState) {
        self.prompt_since = None;

        // A drain does not count toward the timeout of a backend that then stops responding.
        let stops_responding = !self.is_unresponsive() && matches!(state, BackendState::Unresponsive(_));
        if self.failing_since.is_none() || stops_responding {
            self.failing_since = Some(self.probed_at);
        }
    }
}

/// A failing backend, and how long another one must do better to take its connections.
struct Failing {
    /// The start of the failure.
    since: Duration,
    was_leader: bool,
    /// The timeout if the other backend is prompt.
    against_prompt: Duration,
    /// The timeout if the other backend passes its probes, but not promptly.
    against_slow: Duration,
}

impl Failing {
    /// Returns whether `other`, which serves, has been better for long enough.
    fn loses_to(&self, other: &Backend, now: Duration) -> bool {
        let was_prompt =
            other.prompt_since.is_some_and(|from| self.overlaps(from, other.passed_at, self.against_prompt));
        let has_worked = self.overlaps(other.working_since, other.passed_at, self.against_slow);

        // A leader's failure stalls the others, so they cannot pass their probes throughout. That
        // one of them was elected counts instead. It must have worked for a while, because after a
        // long stall of all members, the old leader may be about to recover too.
        let is_successor = self.was_leader && other.leads() && now >= other.working_since + OVERDUE_AFTER;

        was_prompt || has_worked || (is_successor && self.overlaps(self.since, now, self.against_prompt))
    }

    /// Returns whether the failure covers at least `length` of the time between `from` and `to`.
    fn overlaps(&self, from: Duration, to: Duration, length: Duration) -> bool {
        // The probes of two backends start on the same ticks, but not at the same instant.
        let tolerance = SEARCH_INTERVAL;
        to + tolerance >= from.max(self.since) + length
    }
}

impl Pool {
    pub(crate) fn new(uses_all: bool) -> Self {
        Self { known: BTreeMap::new(), leaderless: None, last_received: BTreeMap::new(), uses_all }
    }

    /// Replaces the set of backends. Backends that remain keep their state.
    pub(crate) fn found(&mut self, addresses: impl IntoIterator<Item = SocketAddr>, now: Duration) {
        let leader = self.leader();
        let mut before = std::mem::take(&mut self.known);
        for address in addresses {
            self.known.insert(address, before.remove(&address).unwrap_or_default());
        }
        self.track_leader(leader, now);
    }

    /// Records that a client's connection to a backend has failed.
    pub(crate) fn connection_failed(&mut self, address: SocketAddr) {
        self.known.entry(address).and_modify(|it| it.connection_failed = true);
    }

    /// Lets time pass, and returns the backends to probe now. A backend has at most one open probe.
    ///
    /// Call this after each observation, once per [`health::PROBE_INTERVAL`], and at [`Self::wakes_at`].
    pub(crate) fn advance(&mut self, now: Duration) -> Vec<SocketAddr> {
        let overdue = self.select(|_, it| it.overdue_at(now).is_some_and(|at| now >= at));
        for address in overdue {
            self.set_state(address, BackendState::Unresponsive("its probe is overdue".to_owned()), now);
        }

        let due = self.select(|address, it| self.next_probe(address, it, now).is_some_and(|at| now >= at));
        for (_, backend) in self.known.iter_mut().filter(|(address, _)| due.contains(address)) {
            backend.probed_at = now;
            backend.is_probing = true;
            backend.connection_failed = false;
        }
        due
    }

    /// Returns when [`Self::advance`] must next be called apart from the regular ticks, if ever.
    pub(crate) fn wakes_at(&self, now: Duration) -> Option<Duration> {
        let backends = self.known.iter().flat_map(|(address, it)| self.deadlines(*address, it, now));
        let end_of_leader_wait = self.leaderless.map(|it| it.since + LEADER_WAIT);
        backends.chain([end_of_leader_wait]).flatten().filter(|at| *at > now).min()
    }

    /// Returns the moments at which the decision about a backend changes without an observation.
    fn deadlines(&self, address: SocketAddr, backend: &Backend, now: Duration) -> [Option<Duration>; 4] {
        let is_urgent = self.interval(address, backend, now) < health::PROBE_INTERVAL;
        let urgent_probe = if is_urgent { self.next_probe(address, backend, now) } else { None };
        let late_at = backend.is_probing.then_some(backend.probed_at + PROMPT_WITHIN);
        [urgent_probe, late_at, backend.overdue_at(now), self.replaced_at(address, backend, now)]
    }

    /// Returns when the next probe is due, or `None` while one is open. A new backend is due at
    /// once.
    fn next_probe(&self, address: SocketAddr, backend: &Backend, now: Duration) -> Option<Duration> {
        if backend.is_probing {
            return None;
        }
        if backend.state.is_none() {
            return Some(now);
        }

        // A probe is due a little early, so that it does not just miss its tick.
        let due = backend.probed_at + self.interval(address, backend, now) * 9 / 10;
        Some(due.max(backend.ended_at + SEARCH_INTERVAL))
    }

    /// Returns the time between the starts of two probes. A backend that responds late is never
    /// probed more often than a healthy one, except during the search for a leader.
    fn interval(&self, address: SocketAddr, backend: &Backend, now: Duration) -> Duration {
        if self.searches_leader(now) {
            return SEARCH_INTERVAL;
        }

        match backend.failing_since {
            // The probes have passed so far, but a client has just seen a failure.
            None if backend.connection_failed => SEARCH_INTERVAL,
            None if self.is_spare(address, backend) && !self.may_fail_over(now) => health::SPARE_INTERVAL,
            // The clients wait for this start. The interval grows, because a start can take minutes.
            Some(since) if backend.is_starting() && !self.any_serving() => {
                let starting_for = now.saturating_sub(since);
                (starting_for / START_INTERVAL_DIVISOR).clamp(2 * SEARCH_INTERVAL, health::PROBE_INTERVAL)
            }
            // The backend is slow, and its last probe shows no recovery.
            _ if backend.is_slow(now) && backend.prompt_since.is_none() => 2 * health::PROBE_INTERVAL,
            _ => health::PROBE_INTERVAL,
        }
    }

    /// Returns whether the backend may be probed rarely, because no failover depends on it: it is
    /// unused, or it is the only one.
    fn is_spare(&self, address: SocketAddr, backend: &Backend) -> bool {
        let is_only_one = self.known.len() == 1 && !self.uses_all;
        is_only_one || !self.is_in_use(address, backend)
    }

    /// Returns whether connections may soon have to move: a backend is in doubt, and is neither
    /// known to be just slow nor already lost.
    fn may_fail_over(&self, now: Duration) -> bool {
        self.known.iter().any(|(address, backend)| {
            let is_just_slow = backend.serves() && backend.is_slow(now);
            backend.is_in_doubt(now) && !is_just_slow && !self.is_lost(*address, backend, now)
        })
    }

    /// Records the result of a backend's open probe.
    pub(crate) fn record_probe(&mut self, address: SocketAddr, state: BackendState, now: Duration) {
        let Some(backend) = self.known.get_mut(&address) else { return };
        backend.is_probing = false;
        backend.ended_at = now;
        self.set_state(address, state, now);
    }

    fn set_state(&mut self, address: SocketAddr, state: BackendState, now: Duration) {
        let leader = self.leader();
        let Some(backend) = self.known.get_mut(&address) else { return };

        if state.serves() {
            backend.record_pass(&state, now);
        } else {
            backend.record_failure(&state);
        }
        backend.state = Some(state);

        if backend.leads() {
            backend.leads_since.get_or_insert(now);
        } else {
            backend.leads_since = None;
        }
        self.track_leader(leader, now);
    }

    /// Starts or ends the search for a leader. `before` was the leader before the latest observation.
    fn track_leader(&mut self, before: Option<SocketAddr>, now: Duration) {
        if self.leader().is_some() {
            self.leaderless = None;
        } else if let Some(former_leader) = before {
            self.leaderless = Some(Leaderless { former_leader, since: now });
        }
    }

    /// Returns the routing at `now`.
    pub(crate) fn routing(&self, now: Duration) -> Routing {
        let awaits_leader = self.awaits_leader(now);
        let preference = match self.leader() {
            Some(leader) => Preference::Leader(leader),
            None if awaits_leader => Preference::NextLeader,
            None => Preference::Any,
        };

        let used_backend_is_in_doubt =
            self.known.iter().any(|(address, it)| self.is_in_use(*address, it) && it.is_in_doubt(now));

        Routing {
            known: self.known.keys().copied().collect(),
            usable: self.usable(),
            preference,
            lost: self.select(|address, it| self.is_lost(address, it, now)),
            serving: self.any_serving(),
            stalled: awaits_leader || used_backend_is_in_doubt,
        }
    }

    /// Returns the backends that serve, or else those that are not known to be unresponsive, or
    /// else all.
    fn usable(&self) -> Vec<SocketAddr> {
        if self.any_serving() {
            return self.select(|_, it| it.serves());
        }

        let responsive = self.select(|_, it| !it.is_unresponsive());
        if responsive.is_empty() { self.known.keys().copied().collect() } else { responsive }
    }

    /// Returns when to leave a former leader that sends nothing while another backend leads. That election
    /// shows that the peers have lost it too, so its timeout need not pass.
    ///
    /// Returns `None` if this rule does not apply (`docs/design/etcd-proxy.md#failed-members`).
    fn replaced_at(&self, address: SocketAddr, backend: &Backend, now: Duration) -> Option<Duration> {
        let is_overdue = backend.is_probing && backend.is_unresponsive();
        if !backend.was_leader || !is_overdue || backend.is_slow(now) {
            return None;
        }
        let successor = self.known.values().find(|it| it.leads())?;

        // A member that waits for its disk or for an election still acknowledges its clients' requests.
        // Without open connections, the silence counts from the start of the probe.
        let last_received = self.last_received.get(&address).copied().unwrap_or(backend.probed_at);
        let is_silent_at = backend.probed_at.max(last_received) + LEADER_OVERDUE_AFTER;

        // After an ordinary election, all members respond at about the same time.
        let has_missed_election_at = successor.leads_since? + SEARCH_INTERVAL;

        // After a long stall of all members, the former leader may be about to recover too.
        let has_missed_recovery_at = successor.working_since + OVERDUE_AFTER;

        Some(is_silent_at.max(has_missed_election_at).max(has_missed_recovery_at))
    }

    /// Returns whether a backend's connections must be closed, because another backend has replaced it or
    /// is steadily better.
    fn is_lost(&self, address: SocketAddr, backend: &Backend, now: Duration) -> bool {
        if self.replaced_at(address, backend, now).is_some_and(|at| now >= at) {
            return true;
        }

        let Some(failing) = self.failure_of(address, backend, now) else { return false };
        self.known.values().any(|other| other.serves() && failing.loses_to(other, now))
    }

    /// Returns the timeouts of an unresponsive backend. One that reports that it is not serving may be
    /// draining, and closes its connections itself.
    fn failure_of(&self, address: SocketAddr, backend: &Backend, now: Duration) -> Option<Failing> {
        if !backend.is_unresponsive() {
            return None;
        }

        // A slow backend gets more time, unless it has stopped answering its clients.
        let is_excused = backend.is_slow(now) && !self.is_silent(address, FAILOVER, now);
        // A backend that is not prompt either is a quick replacement only for one that has stalled.
        let has_stalled = self.is_silent(address, health::STALL, now);

        Some(Failing {
            since: backend.failing_since?,
            was_leader: backend.was_leader,
            against_prompt: if is_excused { SLOW_TIMEOUT } else { FAILOVER },
            against_slow: if has_stalled { FAILOVER } else { SLOW_TIMEOUT },
        })
    }

    /// Returns whether a backend has open connections, and has sent nothing on them for `time`.
    fn is_silent(&self, address: SocketAddr, time: Duration, now: Duration) -> bool {
        self.last_received.get(&address).is_some_and(|at| now >= *at + time)
    }

    /// Returns whether a client has an open connection to this backend.
    pub(crate) fn has_connections(&self, address: SocketAddr) -> bool {
        self.last_received.contains_key(&address)
    }

    fn is_in_use(&self, address: SocketAddr, backend: &Backend) -> bool {
        self.uses_all || backend.leads() || self.has_connections(address)
    }

    /// Returns whether the leader was lost a moment ago. The search is bounded, because the next leader may
    /// be unreachable from here.
    fn searches_leader(&self, now: Duration) -> bool {
        self.leaderless.is_some_and(|it| now < it.since + LEADER_WAIT)
    }

    /// Returns whether new calls wait for the next leader. They do until a backend shows that it has one.
    fn awaits_leader(&self, now: Duration) -> bool {
        let Some(Leaderless { former_leader, since }) = self.leaderless else { return false };

        let has_leader = self.known.iter().any(|(address, backend)| {
            backend.serves() && (*address == former_leader || backend.passed_at >= since + HANDOVER_WAIT)
        });
        self.searches_leader(now) && !has_leader
    }

    fn leader(&self) -> Option<SocketAddr> {
        self.known.iter().find(|(_, it)| it.leads()).map(|(address, _)| *address)
    }

    fn any_serving(&self) -> bool {
        self.known.values().any(Backend::serves)
    }

    fn select(&self, wanted: impl Fn(SocketAddr, &Backend) -> bool) -> Vec<SocketAddr> {
        self.known.iter().filter(|(address, it)| wanted(**address, it)).map(|(address, _)| *address).collect()
    }

    /// Describes the state of all backends in one line.
    pub(crate) fn summary(&self) -> String {
        let descriptions = self.known.iter().map(|(address, backend)| match &backend.state {
            None => format!("{address} was not probed yet"),
            Some(state) => format!("{address} {state}"),
        });
        descriptions.collect::<Vec<_>>().join("; ")
    }
}

#[cfg(test)]
mod tests;
