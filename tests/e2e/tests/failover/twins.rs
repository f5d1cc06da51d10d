//! Two instances of a leader-elected component: one leads, and ends in whatever way; how long until another does.
//! Refuses to take a successor of the one that ended for its twin: in some rounds only the twin can lead.

mod port;
mod silence;

use std::fmt;
use std::time::Duration;

use kube::Client;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use test_harness::{ControlPlane, Instance, LeaseHistory, eventually, median};
use tokio::time::Instant;

use port::Port;
use silence::Silence;

/// Upstream's own answer is 15 s and more: the lease duration.
pub(crate) const FAILOVER_LIMIT: Duration = Duration::from_secs(3);
/// A round in which no API server answered for longer says nothing about how long a failover takes; there is another one for it.
const SILENCE: Duration = Duration::from_millis(500);
/// There may be one such round for every so many that count.
const ROUNDS_PER_SILENCE: usize = 5;
/// From the end of a silence: well before the lease runs out.
const LIMIT_AFTER_SILENCE: Duration = Duration::from_secs(10);
const BACK_LIMIT: Duration = Duration::from_secs(60);
/// In so many rounds of each kind the one that ended cannot come back before another leads. They last a second or two longer.
const ROUNDS_OF_THE_TWIN: usize = 2;

/// How an instance ends.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Way {
    /// SIGKILL to the child: its supervisor sees it.
    ChildKilled,
    /// SIGKILL to child and supervisor together, as an OOM kill of a cgroup does.
    BothKilled,
    /// SIGTERM to the supervisor, as kubelet does.
    Terminated,
}

/// All of them.
pub(crate) const WAYS: [Way; 3] = [Way::ChildKilled, Way::BothKilled, Way::Terminated];

impl Way {
    fn end(self, instance: &Instance) {
        let signal = |pid: Option<u32>, signal| {
            kill(Pid::from_raw(pid.expect("it runs").cast_signed()), signal).expect("it can be signalled");
        };
        match self {
            Self::ChildKilled => signal(instance.pid, Signal::SIGKILL),
            Self::BothKilled => {
                signal(instance.supervisor_pid, Signal::SIGKILL);
                // Its death signal may have been quicker.
                let _gone =
                    kill(Pid::from_raw(instance.pid.expect("it runs").cast_signed()), Signal::SIGKILL);
            }
            Self::Terminated => signal(instance.supervisor_pid, Signal::SIGTERM),
        }
    }
}

/// A component with two instances.
pub(crate) struct Twins<'a> {
    plane: &'a ControlPlane,
    client: Client,
    history: LeaseHistory,
    /// How many leaders were ended.
    ended: usize,
}

/// One leader that was ended.
#[derive(Debug)]
pub(crate) struct Round {
    /// Until another identity held the lease.
    pub(crate) took: Duration,
    /// The longest time in it for which no API server answered.
    pub(crate) silence: Duration,
    /// Whether that was the twin, and not a successor of the one that had ended.
    to_the_twin: bool,
    /// Whether there was no successor.
    twin_was_alone: bool,
}

impl<'a> Twins<'a> {
    pub(crate) fn of(component: &str, plane: &'a ControlPlane, client: &Client) -> Self {
        let history = LeaseHistory::follow(client.clone(), component);
        Self { plane, client: client.clone(), history, ended: 0 }
    }

    /// Ends so many leaders, one after the other.
    pub(crate) async fn fail_over(&mut self, way: Way, rounds: usize) -> Failovers {
        let mut failovers = Failovers::default();
        while failovers.taken.len() < rounds {
            let round = self.round(way, failovers.to_the_twin_alone < ROUNDS_OF_THE_TWIN).await;
            failovers.to_the_twin += usize::from(round.to_the_twin);
            failovers.to_the_twin_alone += usize::from(round.twin_was_alone);
            if round.silence <= SILENCE {
                failovers.taken.push(round.took);
            } else {
                failovers.disturbed += 1;
                let few = rounds.div_ceil(ROUNDS_PER_SILENCE);
                assert!(failovers.disturbed <= few, "no API server answers too often: {failovers:?}");
            }
        }
        let wanted = ROUNDS_OF_THE_TWIN.min(rounds);
        assert!(failovers.to_the_twin_alone >= wanted, "successors were too quick: {failovers:?}");
        failovers
    }

    /// Ends the leader and waits until another identity holds the lease. If the twin is to be alone, the one that ended is kept
    /// away until then.
    pub(crate) async fn round(&mut self, way: Way, twin_is_alone: bool) -> Round {
        let (leads, _, holder) = self.ready().await;
        let changes_before = self.history.held().len();
        let port = Port::of(&leads);
        let ended_at = Instant::now();
        let mut silence = Silence::since(ended_at);
        way.end(&leads);
        self.ended += 1;
        let taken_port = if twin_is_alone { port.take().await } else { None };
        let what = format!("{} has another leader", self.history.name());
        let next = eventually(&what, BACK_LIMIT, async || {
            let mut changes = self.history.held().into_iter().skip(changes_before);
            let next = changes.find(|held| !held.holder.is_empty() && held.holder != holder);
            next.ok_or_else(|| self.history.held().split_off(changes_before))
        });
        let next = tokio::select! {
            next = next => next,
            never = silence.listen(&self.client, self.history.name()) => match never {},
        };
        let round = Round {
            took: next.at - ended_at,
            silence: silence.longest(),
            to_the_twin: !is_of(&leads, &next.holder),
            twin_was_alone: taken_port.is_some(),
        };
        assert!(round.to_the_twin || taken_port.is_none(), "{} leads and could not start", next.holder);
        assert!(round.took < round.silence + LIMIT_AFTER_SILENCE, "{way:?}: {round:?}");
        round
    }

    /// Ends the one that does not lead, and waits until it is there again.
    pub(crate) async fn replace_the_standby(&self, way: Way) {
        let (_, stands_by, _) = self.ready().await;
        way.end(&stands_by);
        let is_back = |instances: &[Instance]| {
            let mut now = instances.iter().filter(|it| it.name == stands_by.name);
            now.any(|it| it.ready && it.pid.is_some() && it.pid != stands_by.pid)
        };
        self.plane.until("another standby", BACK_LIMIT, is_back).await;
    }

    /// One change of holder for each leader that was ended, and one clearing at most: no living twin ever lost the lease, neither
    /// to the supervisor of a leader that had ended nor to that of a standby. Nor for a moment that nobody saw: then it was taken
    /// once more than leaders were ended.
    pub(crate) fn assert_nobody_else_lost_it(&self) {
        let held = self.history.held();
        let holders: Vec<_> = held.iter().filter(|held| !held.holder.is_empty()).collect();
        assert_eq!(holders.len(), self.ended + 1, "{}: {held:#?}", self.history.name());
        let taken = holders[self.ended].transitions - holders[0].transitions;
        assert_eq!(usize::try_from(taken), Ok(self.ended), "{}: {held:#?}", self.history.name());
    }

    /// Waits until one leads and both are ready: the leader, its twin, and the identity that holds the lease.
    async fn ready(&self) -> (Instance, Instance, String) {
        let what = format!("{} has a leader and a ready twin", self.history.name());
        eventually(&what, BACK_LIMIT, async || {
            let holder = self.history.holder();
            let instances = self.plane.status().await?;
            let ours = instances.into_iter().filter(|it| it.component == self.history.name());
            let (leading, standing_by): (Vec<_>, Vec<_>) = ours.partition(|it| is_of(it, &holder));
            match (&leading[..], &standing_by[..]) {
                ([leads], [stands_by])
                    if [leads, stands_by].iter().all(|it| it.ready && it.pid.is_some()) =>
                {
                    Ok((leads.clone(), stands_by.clone(), holder))
                }
                _ => Err(format!("holder {holder:?}: {leading:#?} {standing_by:#?}")),
            }
        })
        .await
    }
}

/// Whether this identity is one of a child of the instance, living or dead.
fn is_of(instance: &Instance, holder: &str) -> bool {
    holder.starts_with(&format!("{}_", instance.name))
}

/// All rounds of one way.
#[derive(Debug, Default)]
pub(crate) struct Failovers {
    /// How long each took in which API servers answered.
    taken: Vec<Duration>,
    /// How many more there were.
    disturbed: usize,
    to_the_twin: usize,
    to_the_twin_alone: usize,
}

impl Failovers {
    pub(crate) fn slowest(&self) -> Duration {
        self.taken.iter().max().copied().unwrap_or_default()
    }
}

impl fmt::Display for Failovers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fastest = self.taken.iter().min().copied().unwrap_or_default();
        let (median, slowest, times) = (median(&self.taken), self.slowest(), self.taken.len());
        write!(formatter, "median {median:?}, fastest {fastest:?}, slowest {slowest:?}, {times} times")?;
        let Self { disturbed, to_the_twin, .. } = self;
        write!(formatter, ", and {disturbed} while no API server answered; {to_the_twin} went to the twin")
    }
}
