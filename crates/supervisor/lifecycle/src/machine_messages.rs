//! What goes into the machine and what comes out of it.
//! Refuses to decide, and to carry anything out.

use std::time::Duration;

use base_process::ChildEnding;
use net_health::State;

use crate::Health;

/// What the driver saw. What does not fit the present phase is late news and changes nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Observation {
    /// SIGTERM or SIGINT arrived; repeats change nothing.
    StopAsked,
    /// Everything that the child needs is there.
    Prepared,
    /// The child must not be started with these settings; the text says why and what to do.
    PrepareRefused(String),
    /// The child runs.
    Spawned,
    /// It could not be started.
    SpawnFailed(SpawnFailure),
    /// A look at the child succeeded.
    HealthSeen(Health),
    /// A look at the child took longer than its limit.
    HealthTimedOut,
    /// The child is reaped.
    ChildEnded(ChildEnding),
    /// The child is reaped, and the component needs another one before a stop that was held back may go on.
    NeededChildEnded(ChildEnding),
    /// The child must be replaced by a new one, for this reason.
    RestartAsked(String),
    /// The component no longer holds SIGTERM back.
    HoldReleased,
    /// The component no longer holds SIGTERM back, and needs another child before a stop may go on.
    ReleasedForRestart,
    /// Further waiting for the draining child is senseless, for this reason.
    SenselessToWait(String),
    /// The component has cleared up after the child.
    Cleared,
    /// The moment of [`Machine::wakes_at`](crate::Machine::wakes_at) has come.
    TimePassed,
}

/// Why there is no child after a spawn was ordered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpawnFailure {
    /// Exit code if this ends the supervisor: 127 when there is no such file, else 126, as shells have it.
    pub code: u8,
    /// Whether another try cannot succeed.
    pub permanent: bool,
    /// For people, with all causes.
    pub reason: String,
}

/// What the driver must do, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Begin to wait for what the child needs.
    Prepare,
    /// Drop that wait.
    AbandonPreparing,
    /// Start the child.
    Spawn,
    /// Ask the component to hold SIGTERM back as long as it must.
    BeginHold,
    /// Drop that hold: the child lives on.
    AbandonHold,
    /// Send SIGTERM and begin to ask whether waiting is senseless.
    SendTerminate,
    /// Send SIGKILL.
    SendKill,
    /// Let the component clear up after the reaped child.
    Clear {
        /// How the child ended.
        ending: ChildEnding,
        /// Whether no other child will follow because a stop was asked for.
        stopping: bool,
    },
    /// Drop that clearing up; it took too long.
    AbandonClearing,
    /// Tell that this process cannot heal the child: it is still there so long after SIGKILL.
    FailLiveness(Duration),
    /// Take that back: the child is gone.
    RestoreLiveness,
    /// Tell the state and why.
    EnterState(State, String),
    /// End the supervisor; the last action of all.
    Exit {
        /// Its exit code.
        code: u8,
        /// Why, for people.
        reason: String,
    },
}
