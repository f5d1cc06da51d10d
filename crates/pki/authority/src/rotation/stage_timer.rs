//! Measures how long each key set has been in its rotation stage. No I/O.
//!
//! Only time that a process has observed on its monotonic clock counts in full. The wall clock may
//! jump, so it is trusted for only a small part of a wait.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use time::OffsetDateTime;

use super::planner::{Position, Stage};
use crate::key_set_id::KeySetId;

/// How often the elapsed time is stored during a wait. Each stored value is a checkpoint.
///
/// Time before this process started counts for at most one checkpoint interval, so a wrong clock at
/// startup shortens a wait by no more than that. The 25 h token overlap has one interval to spare,
/// because kubelet renews tokens after 24 h at most.
const CHECKPOINTS: u32 = 25;
/// Minimum time between checkpoints, except for the last checkpoint of a wait.
const MIN_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
/// A larger difference between the wall clock and the monotonic clock counts as a jump.
const JUMP: time::Duration = time::Duration::minutes(1);

/// A point in time on both clocks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment {
    /// Monotonic time since the process started. It pauses while the machine is suspended.
    pub(crate) monotonic: Duration,
    /// Wall-clock time.
    pub(crate) wall: OffsetDateTime,
}

/// The stored position of a key set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredPosition {
    pub(crate) position: Position,
    /// When the position was stored, by the writer's clock. `None` for the initial keys.
    pub(crate) at: Option<OffsetDateTime>,
}

/// A timer for the current stage of each key set.
#[derive(Debug, Default)]
pub(crate) struct StageTimers(BTreeMap<KeySetId, Timer>);

#[derive(Debug)]
struct Timer {
    key: u64,
    stage: Stage,
    /// Monotonic time when the stage was first observed, moved forward by paused time.
    started: Duration,
    /// While the timer is paused, the time that had passed since `started`.
    paused_after: Option<Duration>,
    /// Time in this stage before `started`.
    carried_over: Duration,
}

impl Timer {
    /// Starts to time the stage of `position`, in which `carried_over` has already passed.
    fn start(position: &Position, carried_over: Duration, now: Moment) -> Self {
        Self {
            key: position.key,
            stage: position.stage,
            started: now.monotonic,
            paused_after: None,
            carried_over,
        }
    }
}

impl StageTimers {
    /// Records the stored position of a key set, and starts a timer if its stage is new. `wait` is
    /// the minimum duration of that stage.
    ///
    /// Returns the time spent in the stage, or `None` for the initial keys.
    pub(crate) fn observe(
        &mut self,
        id: KeySetId,
        stored: &StoredPosition,
        wait: Duration,
        now: Moment,
    ) -> Option<Duration> {
        let position = &stored.position;
        let checkpoint = position.elapsed.unwrap_or_default();

        let timer = match self.0.entry(id) {
            // This process has just started, so no process has observed the time since the
            // checkpoint.
            Entry::Vacant(vacant) => {
                let carried_over = checkpoint + unobserved(stored.at, wait, now.wall);
                vacant.insert(Timer::start(position, carried_over, now))
            }
            Entry::Occupied(occupied) => {
                let known = occupied.into_mut();
                if known.key != position.key || known.stage != position.stage {
                    *known = Timer::start(position, checkpoint, now);
                }
                known
            }
        };

        let observed = now.monotonic.saturating_sub(timer.started);
        // Another replica may have observed more time.
        timer.carried_over = timer.carried_over.max(checkpoint.saturating_sub(observed));
        if position.elapsed.is_some() { Some(timer.carried_over + observed) } else { None }
    }

    /// Pauses or resumes a key set's timer. Call it repeatedly during a pause: each call takes the
    /// time since the previous call out of the count.
    pub(crate) fn set_paused(&mut self, id: KeySetId, paused: bool, now: Moment) {
        let Some(timer) = self.0.get_mut(&id) else { return };
        let running = now.monotonic.saturating_sub(timer.started);
        let counted = if paused { timer.paused_after.unwrap_or(running) } else { running };
        timer.paused_after = paused.then_some(counted);

        // Moving the start forward takes the paused time out of the count.
        timer.started = now.monotonic.saturating_sub(counted);
    }
}

/// Whether enough time has passed since the last checkpoint to store another checkpoint.
pub(crate) fn is_checkpoint_due(elapsed: Duration, stored: Duration, wait: Duration) -> bool {
    if stored >= wait {
        return false;
    }

    let interval = (wait / CHECKPOINTS).max(MIN_CHECKPOINT_INTERVAL);
    elapsed >= wait || elapsed.saturating_sub(stored) >= interval
}

/// The wall-clock time since the last checkpoint, capped at one checkpoint interval. Zero if
/// nothing was stored, or if the checkpoint lies in the future.
fn unobserved(stored_at: Option<OffsetDateTime>, wait: Duration, wall: OffsetDateTime) -> Duration {
    let passed = stored_at.and_then(|at| Duration::try_from(wall - at).ok());
    passed.unwrap_or_default().min(wait / CHECKPOINTS)
}

/// A wall clock for status messages. It follows the monotonic clock until the system clock jumps,
/// so that drift does not change a deadline and cause it to be logged again.
#[derive(Debug, Default)]
pub(crate) struct DisplayClock {
    /// The wall-clock time at which the monotonic clock was zero.
    started: Option<OffsetDateTime>,
}

/// What the [`DisplayClock`] shows.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClockReading {
    pub(crate) now: OffsetDateTime,
    /// How far the system clock has jumped since the previous reading, if it has.
    pub(crate) jump: Option<time::Duration>,
}

impl DisplayClock {
    /// Moves the clock to `moment`. If the system clock has jumped, adopts its new time.
    pub(crate) fn advance(&mut self, moment: Moment) -> ClockReading {
        let started_by_system_clock = moment.wall - moment.monotonic;
        let started = *self.started.get_or_insert(started_by_system_clock);

        let difference = started_by_system_clock - started;
        if difference.abs() > JUMP {
            self.started = Some(started_by_system_clock);
            return ClockReading { now: moment.wall, jump: Some(difference) };
        }
        ClockReading { now: started + moment.monotonic, jump: None }
    }
}

#[cfg(test)]
mod tests {
    use pki_certificates::SharedKeySet;
    use time::macros::datetime;

    use super::*;

    const KEY_SET: KeySetId = KeySetId::Shared(SharedKeySet::ServiceAccount);
    const NOON: OffsetDateTime = datetime!(2026-11-22 12:00 UTC);
    const MINUTE: Duration = Duration::from_secs(60);
    const HOUR: Duration = Duration::from_secs(3600);
    const WAIT: Duration = Duration::from_secs(25 * 3600);

    fn stored(checkpoint: Duration, at: OffsetDateTime) -> StoredPosition {
        let position = Position { key: 1, stage: Stage::Retiring, elapsed: Some(checkpoint), generation: 3 };
        StoredPosition { position, at: Some(at) }
    }

    fn at(monotonic: Duration, wall: OffsetDateTime) -> Moment {
        Moment { monotonic, wall }
    }

    #[test]
    fn a_clock_jump_does_not_affect_a_running_timer() {
        let mut timers = StageTimers::default();
        let begun = stored(Duration::ZERO, NOON);
        timers.observe(KEY_SET, &begun, WAIT, at(Duration::ZERO, NOON));
        for wall in [NOON + 30 * 24 * HOUR, NOON - 30 * 24 * HOUR] {
            assert_eq!(timers.observe(KEY_SET, &begun, WAIT, at(MINUTE, wall)), Some(MINUTE));
        }
    }

    #[test]
    fn unobserved_time_counts_for_at_most_one_checkpoint_interval() {
        let seen = |wall| {
            let first = at(Duration::ZERO, wall);
            StageTimers::default().observe(KEY_SET, &stored(3 * HOUR, NOON), WAIT, first).unwrap()
        };
        assert_eq!(seen(NOON + 10 * MINUTE), 3 * HOUR + 10 * MINUTE);
        assert_eq!(seen(NOON + 30 * 24 * HOUR), 4 * HOUR);
        assert_eq!(seen(NOON - HOUR), 3 * HOUR);
    }

    #[test]
    fn a_stage_from_another_replica_starts_when_it_is_observed() {
        let mut timers = StageTimers::default();
        let initial = Position { key: 1, stage: Stage::Settled, elapsed: None, generation: 1 };
        let initial = StoredPosition { position: initial, at: None };
        assert_eq!(timers.observe(KEY_SET, &initial, Duration::ZERO, at(HOUR, NOON)), None);
        let elapsed = timers.observe(KEY_SET, &stored(Duration::ZERO, NOON - HOUR), WAIT, at(2 * HOUR, NOON));
        assert_eq!(elapsed, Some(Duration::ZERO));
        // The time that the other replica has stored is not counted twice.
        let elapsed = timers.observe(KEY_SET, &stored(HOUR, NOON), WAIT, at(179 * MINUTE, NOON));
        assert_eq!(elapsed, Some(HOUR));
        let elapsed = timers.observe(KEY_SET, &stored(HOUR, NOON), WAIT, at(3 * HOUR, NOON));
        assert_eq!(elapsed, Some(HOUR + MINUTE));
    }

    #[test]
    fn paused_time_does_not_count() {
        let (mut timers, begun) = (StageTimers::default(), stored(Duration::ZERO, NOON));
        let mut elapsed = |minutes, paused| {
            let now = at(minutes * MINUTE, NOON);
            let elapsed = timers.observe(KEY_SET, &begun, WAIT, now).unwrap();
            timers.set_paused(KEY_SET, paused, now);
            elapsed
        };

        assert_eq!([elapsed(0, false), elapsed(1, true)], [Duration::ZERO, MINUTE]);
        assert_eq!(
            [elapsed(30, true), elapsed(31, false)],
            [30 * MINUTE, 2 * MINUTE],
            "a pause overcounts by at most one poll"
        );
        assert_eq!(elapsed(40, false), 11 * MINUTE);
    }

    #[test]
    fn frequent_restarts_do_not_extend_the_wait() {
        let (mut id, mut wall, mut writes) = (stored(Duration::ZERO, NOON), NOON, 0);
        let mut elapsed = Duration::ZERO;

        while elapsed < WAIT {
            let mut timers = StageTimers::default();
            for minute in 0..7 {
                let now = at(minute * MINUTE, wall + minute * MINUTE);
                elapsed = timers.observe(KEY_SET, &id, WAIT, now).unwrap();
                if is_checkpoint_due(elapsed, id.position.elapsed.unwrap(), WAIT) {
                    id = stored(elapsed, now.wall);
                    writes += 1;
                }
            }
            wall += 7 * MINUTE;
        }

        assert!(wall - NOON <= WAIT + 7 * MINUTE, "{}", wall - NOON);
        assert_eq!(writes, 25);
    }

    #[test]
    fn checkpoints_are_stored_periodically_and_at_the_end_of_a_wait() {
        assert!(
            !is_checkpoint_due(59 * MINUTE, Duration::ZERO, WAIT)
                && is_checkpoint_due(HOUR, Duration::ZERO, WAIT)
        );
        assert!(is_checkpoint_due(WAIT, 24 * HOUR, WAIT) && !is_checkpoint_due(2 * WAIT, WAIT, WAIT));
        assert!(
            !is_checkpoint_due(MINUTE / 15, Duration::ZERO, MINUTE)
                && is_checkpoint_due(MINUTE / 12, Duration::ZERO, MINUTE)
        );
        assert!(!is_checkpoint_due(MINUTE, Duration::ZERO, Duration::ZERO));
    }

    #[test]
    fn displayed_time_ignores_drift_but_follows_jumps() {
        let mut clock = DisplayClock::default();
        assert_eq!(clock.advance(at(HOUR, NOON)), ClockReading { now: NOON, jump: None });
        let drifted = NOON + MINUTE + Duration::from_secs(1);
        assert_eq!(
            clock.advance(at(HOUR + MINUTE, drifted)),
            ClockReading { now: NOON + MINUTE, jump: None }
        );
        let jumped = NOON + 24 * HOUR;
        assert_eq!(clock.advance(at(HOUR + MINUTE, jumped)).jump.map(time::Duration::whole_hours), Some(23));
        assert_eq!(
            clock.advance(at(HOUR + 2 * MINUTE, jumped + MINUTE)),
            ClockReading { now: jumped + MINUTE, jump: None }
        );
    }
}
