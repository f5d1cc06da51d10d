//! Runs a row of the table, and records what clients and other processes would see.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use base_status::Reason;
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep};

use crate::faults::fakes::{CONTROLLER, Event, Fakes, STEP, Situation};
use crate::faults::supervisors;

const RUNS: u32 = 12;
/// The periods in which the load is counted, before the fault and once it has lasted for a while.
const IDLE: Range<f64> = -40.0..0.0;
const TROUBLE: Range<f64> = 15.0..55.0;
const NEVER: f64 = f64::INFINITY;

/// Times are seconds since the start of the fault, or infinite for never. Arrays are by API server.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// When the API server first became unready.
    pub(super) unready: [f64; 2],
    /// The fields `last_*` hold the last time at which the status said so, or 0 if it never did.
    pub(super) last_ready: [f64; 2],
    pub(super) last_working: [f64; 2],
    pub(super) last_not_working: [f64; 2],
    pub(super) last_able_to_take_over: [f64; 2],
    /// The longest duration for which the liveness check kept failing.
    pub(super) liveness_failed_for: [f64; 2],
    pub(super) restarted: [f64; 2],
    /// When the proxy first ended the API server's open calls to an etcd member.
    pub(super) left_member: [f64; 2],
    pub(super) watches_moved: [f64; 2],
    /// When the status first said that requests wait for etcd's only member.
    pub(super) held_requests: [f64; 2],
    /// When the proxy first closed the controller's connection to an API server.
    pub(super) controller_moved: f64,
    pub(super) reasons: Vec<Reason>,
    has_lost_all_endpoints: bool,
    /// The number of events in [`IDLE`] and in [`TROUBLE`].
    load: Vec<(Event, [usize; 2])>,
}

impl Outcome {
    #[track_caller]
    pub(super) fn holds(&self, rule: &str, holds: bool) {
        assert!(holds, "expected that {rule}: {self:.1?}");
    }

    #[track_caller]
    pub(super) fn keeps_an_endpoint(&self) {
        self.holds("the Service keeps an endpoint", !self.has_lost_all_endpoints);
    }

    #[track_caller]
    pub(super) fn closes_and_kills_nothing(&self) {
        self.holds("the controller keeps its connection", self.controller_moved.is_infinite());
        self.holds("no call of an API server is ended", self.left_member.iter().all(|it| it.is_infinite()));
        self.holds("no child restarts", self.restarted.iter().all(|it| it.is_infinite()));
        self.holds("no child is killed", self.liveness_failed_for.iter().all(|it| *it < 30.0));
    }

    #[track_caller]
    pub(super) fn adds_no_load(&self) {
        self.holds("trouble adds no load", self.load.iter().all(|(_, [idle, trouble])| trouble <= idle));
    }
}

/// Runs `script` with different delays, and with the fault at different moments between the probes.
pub(super) fn runs(
    script: impl Fn(f64) -> Situation + Copy + Send + 'static,
) -> impl Iterator<Item = Outcome> {
    let simulate = move |seed| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        LocalSet::new().block_on(&runtime.unwrap(), run(script, seed))
    };
    // The origin of the ticks belongs to the thread, so each run needs a new one.
    (0..RUNS).map(move |seed| std::thread::spawn(move || simulate(seed)).join().unwrap())
}

/// Simulates one run, and samples the status of both API servers at each step of the fault.
async fn run(script: impl Fn(f64) -> Situation + 'static, seed: u32) -> Outcome {
    // The seed shifts the fault and the first API server's polls against the other probes.
    let start = Duration::from_secs(70) + Duration::from_millis(430) * seed;
    let fakes = Rc::new(Fakes::new(script, Instant::now() + start, seed));
    supervisors::start(&fakes, Duration::from_millis(u64::from(seed * 370 % 1000)));

    sleep(start).await;
    assert!(fakes.connections.iter().all(|it| it.get() == Some(0)));

    let mut outcome = Outcome { unready: [NEVER; 2], held_requests: [NEVER; 2], ..Outcome::default() };
    let mut last_alive = [0.0; 2];
    while fakes.time() < TROUBLE.end {
        let now = fakes.time();
        let statuses = fakes.registries.each_ref().map(base_status::StatusRegistry::document);
        outcome.has_lost_all_endpoints |= statuses.iter().all(|it| !it.ready);
        for (server, status) in statuses.iter().enumerate() {
            for (holds, time) in [
                (!status.ready && outcome.unready[server].is_infinite(), &mut outcome.unready),
                (
                    status.holds_requests() && outcome.held_requests[server].is_infinite(),
                    &mut outcome.held_requests,
                ),
                (status.ready, &mut outcome.last_ready),
                (status.is_working(), &mut outcome.last_working),
                (!status.is_working(), &mut outcome.last_not_working),
                (status.can_take_over(), &mut outcome.last_able_to_take_over),
                (fakes.is_alive[server].get(), &mut last_alive),
            ] {
                if holds {
                    time[server] = now;
                }
            }
            outcome.liveness_failed_for[server] =
                outcome.liveness_failed_for[server].max(now - last_alive[server]);
            outcome.reasons.extend(status.problems.iter().map(|it| it.reason));
        }

        outcome.reasons.sort();
        outcome.reasons.dedup();
        sleep(STEP).await;
    }

    let events = fakes.events.borrow();
    let times = |event| events.iter().filter(move |(_, it)| *it == event).map(|(time, _)| *time);
    let first = |event| times(event).next().unwrap_or(NEVER);
    let count =
        |event| (event, [IDLE, TROUBLE].map(|period| times(event).filter(|it| period.contains(it)).count()));

    Outcome {
        restarted: [0, 1].map(Event::Restart).map(first),
        left_member: [0, 1].map(Event::Closed).map(first),
        watches_moved: [0, 1].map(Event::WatchesMoved).map(first),
        controller_moved: first(Event::Closed(CONTROLLER)),
        load: [Event::ApiServerProbe, Event::EtcdProbe, Event::Handshake].map(count).into(),
        ..outcome
    }
}
