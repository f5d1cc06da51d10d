//! The health decision for one kube-apiserver process (`docs/design/api-servers.md#health`). Times are
//! measured from any fixed point. No I/O.
//!
//! A late or failed probe begins a *doubt*, which lasts until all checks pass again. The *trouble*
//! is the longer period around one or more doubts, in which the child counts as slow. A doubt alone
//! makes the child unready only if a *replacement*, another replica that serves better, was found.
//! A *failure*, such as a closed port or a lost etcd, makes it unready in any case. The one
//! exception is etcd's only member, for which requests wait.

mod checks;
mod overload;
mod storage;

use std::time::Duration;

use base_names::Serving;
use base_names::timings::REQUEST_TIMEOUT;
use base_names::timings::health::{
    ELECTION, LATE_AFTER, POLL_WAIT, PROBE_INTERVAL, READ_TIMEOUT, SPARE_INTERVAL, STALL,
};
use base_status::ProbeOutcome;
use supervisor_runtime::probes::health::HealthResponse;

use self::overload::Overload;
use self::storage::Storage;

/// How long a replica still counts as slow. The kubelet needs one or two seconds to put it back into the
/// Service, and no other replica may leave before that.
const SLOW_FOR: Duration = PROBE_INTERVAL.saturating_mul(3);
/// The interval of /livez for a healthy child. Its only check that /readyz lacks is the expiry of the
/// loopback certificate, after years.
const LIVEZ_INTERVAL: Duration = Duration::from_mins(10);
pub(crate) const CANNOT_READ: &str = "cannot read objects from etcd, although its health checks pass";

/// A request to the child. All kinds share one connection, and only one request is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Probe {
    /// /readyz, which waits up to 2 s for etcd.
    Readyz,
    /// A stored object. It tells a slow etcd from a lost one, because it waits longer.
    Object,
    /// /livez without etcd. It tells a slow child from a slow etcd.
    Livez,
}

/// What the driver has seen.
#[derive(Debug, Clone)]
pub(crate) enum Observation {
    /// The lifecycle begins a poll. `is_busy` means that the child was runnable during the last polls, and
    /// `etcd_is_single` that etcd has only one member.
    Poll { is_busy: bool, etcd_is_single: bool },
    /// The open probe has ended.
    Response(HealthResponse),
    /// The answer to [`Decision::find_replica`].
    Replica { found: bool },
    /// Time has passed. `etcd_stalls` means that the proxy to etcd is waiting too.
    Waited { etcd_stalls: bool },
}

/// What an operator should know about a child that may still be ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    CannotRead,
    Overloaded,
    Unresponsive,
}

/// What the driver publishes and does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Decision {
    pub(crate) serving: Serving,
    pub(crate) ready: ProbeOutcome,
    pub(crate) alive: ProbeOutcome,
    pub(crate) fault: Option<Fault>,
    /// Whether the child is ready only so that its requests wait for etcd's only member.
    pub(crate) awaits_etcd: bool,
    /// Whether to restart the child, because nothing else closes its stale watches.
    pub(crate) restart: bool,
    /// The probe to send now.
    pub(crate) probe: Option<Probe>,
    /// Look for a replica that serves at least this well. Publish `serving` first: of two replicas
    /// that look at the same time, at least one then sees the other's trouble, and stays in the
    /// Service.
    pub(crate) find_replica: Option<Serving>,
}

/// The history of one child's probes. A new or thawed child gets a new value.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent observations")]
pub(crate) struct ApiServerHealth {
    observed_at: Duration,
    latest: Option<SentProbe>,
    is_probing: bool,
    /// When the first probe that has had no response was sent.
    waiting_since: Option<Duration>,
    /// The earliest time at which a poll sends a probe.
    next_probe: Duration,
    /// When [`Probe::Object`] is due.
    next_object: Duration,
    last_livez: Duration,
    checks: Checks,
    livez_failure: Option<String>,
    trouble: Option<Trouble>,
    is_busy: bool,
    etcd_is_single: bool,
    /// Whether a better replica was found.
    has_replacement: bool,
    /// When to look for a better replica again.
    next_search: Duration,
    overload: Overload,
    storage: Storage,
}

#[derive(Debug, Clone, Copy)]
struct SentProbe {
    probe: Probe,
    sent: Duration,
}

/// What /readyz says.
#[derive(Debug, Default, PartialEq, Eq)]
enum Checks {
    #[default]
    NotProbed,
    Pass,
    /// Only etcd's checks fail, after all had passed. It is confirmed if an object cannot be read either.
    EtcdFails {
        response: HealthResponse,
        is_confirmed: bool,
    },
    Fail(HealthResponse),
}

/// A period with late or failed probes.
#[derive(Debug, Clone, Copy)]
struct Trouble {
    since: Duration,
    last_seen: Duration,
    /// Since when it is unknown whether the child works.
    doubt_since: Option<Duration>,
    /// Whether etcd has stalled meanwhile, which affects all replicas.
    etcd_stalled: bool,
    /// Whether the last /livez was late.
    child_is_slow: bool,
}

impl ApiServerHealth {
    pub(crate) fn observe(&mut self, seen: Observation, now: Duration) -> Decision {
        self.pass_time(now);

        let may_probe = match seen {
            Observation::Poll { is_busy, etcd_is_single } => {
                self.is_busy = is_busy;
                self.etcd_is_single = etcd_is_single;
                now >= self.next_probe
            }
            Observation::Response(response) => {
                self.record(response, now);
                // During a doubt, the next probe follows at once if this one took a whole interval.
                self.doubt(now).is_some() && self.latest.is_some_and(|it| now >= it.sent + PROBE_INTERVAL)
            }
            Observation::Replica { found } => {
                self.has_replacement = found;
                self.next_search = now + if found { PROBE_INTERVAL / 2 } else { SLOW_FOR };
                false
            }
            Observation::Waited { etcd_stalls } => {
                if let Some(trouble) = &mut self.trouble {
                    trouble.etcd_stalled |= etcd_stalls;
                }
                false
            }
        };

        let probe = if may_probe && !self.is_probing { Some(self.begin_probe(now)) } else { None };
        self.decide(probe, now)
    }

    fn pass_time(&mut self, now: Duration) {
        // The time is capped, because a pause of the supervisor says nothing about the child.
        let elapsed = now.saturating_sub(self.observed_at).min(2 * POLL_WAIT);
        self.observed_at = now;

        if let Some(since) = self.waiting_since
            && self.waited(now) >= LATE_AFTER
        {
            self.begin_doubt(since, now);
        }

        let responds = self.waited(now) < STALL;
        // A child that does not respond is overloaded if it is busy, and otherwise frozen.
        let is_slow = if responds { self.trouble.is_some_and(|it| it.child_is_slow) } else { self.is_busy };
        self.overload.pass_time(elapsed, is_slow && self.was_ready());
        self.storage.pass_time(elapsed, responds);
    }

    /// Records a late or failed probe that was sent at `since`. An open doubt keeps its start.
    fn begin_doubt(&mut self, since: Duration, now: Duration) {
        let new =
            Trouble { since, last_seen: now, doubt_since: None, etcd_stalled: false, child_is_slow: false };
        let trouble = self.trouble.get_or_insert(new);
        trouble.last_seen = now;
        trouble.doubt_since.get_or_insert(since);
    }

    fn record(&mut self, response: HealthResponse, now: Duration) {
        self.is_probing = false;
        // A timeout is no response, so the wait continues with the next probe.
        if response == HealthResponse::TimedOut {
            return;
        }
        let Some(SentProbe { probe, sent }) = self.latest else { return };
        self.waiting_since = None;

        // At a request's timeout, kube-apiserver sometimes closes the connection instead of responding.
        let was_aborted = matches!(response, HealthResponse::Unreachable(_)) && now >= sent + READ_TIMEOUT;
        let response = if was_aborted { HealthResponse::Other(504) } else { response };

        let is_late = now >= sent + LATE_AFTER;
        let was_ready = self.was_ready();
        let is_connected =
            !matches!(response, HealthResponse::Unreachable(_) | HealthResponse::BadCertificate(_));
        match probe {
            _ if !is_connected => self.checks = Checks::Fail(response),
            Probe::Readyz => self.record_readyz(response, is_late),
            Probe::Object => self.record_object(&response),
            Probe::Livez => self.record_livez(&response, is_late),
        }

        if self.checks == Checks::Pass && !was_ready {
            // The child has become ready. Its failures until now, also of /livez, were those of a start.
            self.trouble = None;
            self.livez_failure = None;
        }

        if self.checks != Checks::Pass || self.storage.read_failed() || self.livez_failure.is_some() {
            self.begin_doubt(sent, now);
        } else {
            self.end_doubt(probe, is_late, now);
        }
    }

    fn record_readyz(&mut self, response: HealthResponse, is_late: bool) {
        self.storage.record_checks(response == HealthResponse::Healthy && !is_late);

        let is_confirmed =
            self.storage.read_failed() || matches!(self.checks, Checks::EtcdFails { is_confirmed: true, .. });
        self.checks = if response == HealthResponse::Healthy {
            Checks::Pass
        } else if self.was_ready() && checks::only_etcd_fails(&response) {
            Checks::EtcdFails { response, is_confirmed }
        } else {
            Checks::Fail(response)
        };
    }

    fn record_object(&mut self, response: &HealthResponse) {
        // Only a server error counts. A tenant can delete the object, and an adopted API server can
        // deny the request.
        let is_server_error = matches!(response, HealthResponse::Other(500..));
        self.storage.record_read(!is_server_error);

        let Checks::EtcdFails { response: readyz, is_confirmed } = &mut self.checks else { return };
        *is_confirmed = true;

        // This read waits longer than /readyz. If it succeeds, etcd is only slow.
        let has_read = matches!(response, HealthResponse::Healthy | HealthResponse::Other(404));
        if has_read && !checks::another_etcd_fails(readyz) {
            self.checks = Checks::Pass;
        }
    }

    fn record_livez(&mut self, response: &HealthResponse, is_late: bool) {
        self.livez_failure = checks::liveness_failure(response);
        if let Some(trouble) = &mut self.trouble {
            trouble.child_is_slow = is_late;
        }
    }

    /// Records that all checks pass after `probe`. The trouble outlasts the doubt by [`SLOW_FOR`].
    fn end_doubt(&mut self, probe: Probe, is_late: bool, now: Duration) {
        let Some(trouble) = &mut self.trouble else { return };
        trouble.doubt_since = None;

        // A slow child gets a pause, so it receives fewer requests than a healthy one.
        self.next_probe = if is_late { now + PROBE_INTERVAL } else { now };

        // /livez does not use etcd, so it cannot show that the trouble is over.
        if probe != Probe::Livez && now >= trouble.last_seen + SLOW_FOR {
            self.trouble = None;
        }
    }

    /// Takes turns in the order /readyz, object, /livez, and skips the rare probes unless they are due.
    fn choose_probe(&self, now: Duration) -> Probe {
        let read_is_due = self.was_ready()
            && (now >= self.next_object || self.checks != Checks::Pass || self.storage.read_failed());
        let livez_interval = if self.has_lasting_trouble(now) { SPARE_INTERVAL } else { LIVEZ_INTERVAL };

        match self.latest_probe() {
            Some(Probe::Readyz) if read_is_due => Probe::Object,
            Some(Probe::Readyz | Probe::Object) if now >= self.last_livez + livez_interval => Probe::Livez,
            _ => Probe::Readyz,
        }
    }

    /// Returns the next probe, and records that it is sent now.
    fn begin_probe(&mut self, now: Duration) -> Probe {
        let probe = self.choose_probe(now);
        match probe {
            Probe::Object => self.next_object = now + SPARE_INTERVAL,
            Probe::Livez => self.last_livez = now,
            Probe::Readyz => {}
        }

        self.latest = Some(SentProbe { probe, sent: now });
        self.is_probing = true;
        self.waiting_since.get_or_insert(now);
        probe
    }

    fn decide(&mut self, probe: Option<Probe>, now: Duration) -> Decision {
        let failure = self.failure(now);
        let serving = if failure.is_some() { Serving::No } else { self.serving(now) };

        // A child with a failure is unready whatever the other replicas do, unless its requests can wait.
        let requests_wait = failure.is_some() && self.may_await_only_member(now);
        let failure = if requests_wait { None } else { failure };
        let replacement = if failure.is_some() { None } else { self.needed_replacement(now) };
        if replacement.is_none() {
            self.has_replacement = false;
        }

        let why_unready = failure.or_else(|| self.reason_to_leave_service(now));
        let fault = self.fault(why_unready.is_none(), now);
        Decision {
            serving,
            awaits_etcd: requests_wait && why_unready.is_none(),
            ready: why_unready.map_or(ProbeOutcome::Passed, ProbeOutcome::Failed),
            alive: self.liveness_failure(now).map_or(ProbeOutcome::Passed, ProbeOutcome::Failed),
            fault,
            restart: self.has_replacement && self.storage.is_restart_due(),
            probe,
            find_replica: if now >= self.next_search { replacement } else { None },
        }
    }

    /// Returns how well another replica must serve to replace this one, or `None` if none is
    /// needed.
    fn needed_replacement(&self, now: Duration) -> Option<Serving> {
        // An election in etcd delays all replicas.
        let doubt = self.doubt(now);
        let etcd_stalled = self.trouble.is_some_and(|it| it.etcd_stalled);
        let in_election = etcd_stalled && doubt.is_none_or(|time| time < ELECTION);

        // A child that has left the Service must respond before it returns.
        let frozen_after = if self.has_replacement { POLL_WAIT } else { STALL };
        let is_frozen = !self.is_busy && !in_election && self.waited(now) >= frozen_after;

        if is_frozen || self.storage.is_failing() {
            // A slow replica is better than one that cannot serve, because it may be slow from
            // having all clients.
            Some(Serving::InDoubt)
        } else if doubt.is_some() && !in_election {
            Some(Serving::Promptly)
        } else {
            None
        }
    }

    /// Returns why the child leaves its clients to a better replica.
    fn reason_to_leave_service(&self, now: Duration) -> Option<String> {
        if !self.has_replacement {
            return None;
        }
        if self.storage.is_failing() {
            return Some(format!("the API server {CANNOT_READ}"));
        }
        if self.doubt(now)? >= POLL_WAIT {
            return Some("it is slow or failing; another replica serves".into());
        }
        None
    }

    fn fault(&self, is_ready: bool, now: Duration) -> Option<Fault> {
        if self.storage.is_failing() {
            Some(Fault::CannotRead)
        } else if self.overload.is_reported() {
            Some(Fault::Overloaded)
        } else if is_ready && self.waited(now) >= STALL + SLOW_FOR {
            // The last API server stays ready while it is frozen, so nothing else would report it.
            Some(Fault::Unresponsive)
        } else {
            None
        }
    }

    /// Returns why the child is unready, whatever the other replicas do.
    fn failure(&self, now: Duration) -> Option<String> {
        match &self.checks {
            Checks::NotProbed => Some("not probed yet".to_owned()),
            Checks::Fail(response) => Some(response.to_string()),
            Checks::EtcdFails { response, is_confirmed: true } if self.has_lost_etcd(now) => {
                Some(format!("it cannot read from etcd ({response})"))
            }
            Checks::Pass | Checks::EtcdFails { .. } => self.livez_failure.clone(),
        }
    }

    /// Returns whether the child only lacks etcd's only member, and a request that has arrived when that
    /// began could still succeed. Every replacement of that member's Pod looks like this.
    fn may_await_only_member(&self, now: Duration) -> bool {
        let Checks::EtcdFails { response, .. } = &self.checks else { return false };
        let is_only_failure = self.livez_failure.is_none() && !checks::another_etcd_fails(response);
        self.etcd_is_single && is_only_failure && self.doubt(now).is_some_and(|time| time < REQUEST_TIMEOUT)
    }

    /// Returns whether the doubt has lasted too long for an election. If reads were already slow
    /// before they failed, their timeouts are weaker evidence, and the limit is longer.
    fn has_lost_etcd(&self, now: Duration) -> bool {
        let Some(since) = self.trouble.and_then(|it| it.doubt_since) else { return false };
        let timeout = if self.has_lasting_trouble(since) { 3 * ELECTION } else { ELECTION };
        now >= since + timeout
    }

    /// Returns how well a child without a [`Self::failure`] serves.
    fn serving(&self, now: Duration) -> Serving {
        if self.storage.is_suspect() {
            return Serving::No;
        }

        match self.doubt(now) {
            // This child is only slow: a frozen one would not be busy, and one that has lost etcd
            // would have failed /readyz after 2 s.
            Some(_) if self.is_busy && self.waited(now) >= 2 * POLL_WAIT => Serving::Slowly,
            Some(_) if self.waited(now) >= STALL => Serving::No,
            Some(_) => Serving::InDoubt,
            None if self.trouble.is_some() => Serving::Slowly,
            None => Serving::Promptly,
        }
    }

    /// Returns why the child seems to need a restart.
    ///
    /// A wait for etcd does not count. A restart would not repair etcd, and all replicas would
    /// restart. The same holds for a rejected certificate, with which only open connections still work.
    fn liveness_failure(&self, now: Duration) -> Option<String> {
        let limit = if self.latest_probe() == Some(Probe::Object) { STALL } else { POLL_WAIT };
        if self.waited(now) >= limit {
            return Some("its probe is overdue".to_owned());
        }

        match &self.checks {
            Checks::Fail(HealthResponse::Unreachable(why)) => Some(why.clone()),
            _ => self.livez_failure.clone(),
        }
    }

    /// Returns the response that keeps the child unready, unless only etcd's checks fail.
    pub(crate) fn failed_response(&self) -> Option<&HealthResponse> {
        if let Checks::Fail(response) = &self.checks { Some(response) } else { None }
    }

    /// Returns whether reads have failed for a while, and still do.
    pub(crate) fn cannot_read(&self) -> bool {
        self.storage.is_failing() && self.storage.read_failed()
    }

    /// Returns whether /readyz has passed, and no check other than etcd's has failed since.
    fn was_ready(&self) -> bool {
        matches!(self.checks, Checks::Pass | Checks::EtcdFails { .. })
    }

    fn latest_probe(&self) -> Option<Probe> {
        self.latest.map(|it| it.probe)
    }

    /// Returns whether, at the time `at`, the trouble had outlasted an election in etcd.
    fn has_lasting_trouble(&self, at: Duration) -> bool {
        self.trouble.is_some_and(|it| at >= it.since + ELECTION)
    }

    /// Returns for how long it has been unknown whether the child works.
    fn doubt(&self, now: Duration) -> Option<Duration> {
        Some(now.saturating_sub(self.trouble?.doubt_since?))
    }

    /// Returns for how long the child has not responded to a probe.
    fn waited(&self, now: Duration) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }
}

#[cfg(test)]
mod tests;
