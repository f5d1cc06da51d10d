//! Which changes are made, and what befalls the control plane at which moments of each, from a seed.
//! Pure: the same seed gives the same plan on every machine.

use std::collections::HashSet;
use std::mem::discriminant;
use std::time::Duration;

use base_names::Component;
use hosted_tests::COMPONENTS;
use pki_certificates::Rotated;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use rand_xorshift::XorShiftRng;
use serde::{Deserialize, Serialize};

/// Faults of one change.
const FAULTS: usize = 2;
/// Until one has a certain kind of fault; the rarest comes once in eight.
const DRAWS: usize = 1_000;
/// How long a process is frozen, or a network or a disk is bad. etcd's supervisor kills a member that is silent for 10 s, others
/// are killed after 30 s.
const A_WHILE: std::ops::RangeInclusive<u64> = 2_000..=15_000;
/// How long a node is dead, or its clock wrong: less than Kubernetes needs to notice it, and more.
const DEAD: std::ops::RangeInclusive<u64> = 10_000..=60_000;
/// By how many seconds a clock is wrong, ahead or back: less than leaves are dated back (5 min); beyond the life of tokens; beyond the
/// time at which leaves are renewed; beyond their end (72 h).
const JUMPS: [i32; 4] = [240, 2 * 3_600, 48 * 3_600, 96 * 3_600];
/// The load runs on the first node, which must stay.
const NODES_THAT_DIE: [u8; 2] = [2, 3];
/// What a change may take beyond twice its time: a node comes back after a minute, and a member of etcd joins anew.
const FOR_FAULTS: Duration = Duration::from_secs(300);

/// What an operator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    ApiServersRolled,
    ControllersRolled,
    EtcdRolled,
    /// To five members, and back to three.
    EtcdScaled,
    /// To one member, and back to three.
    EtcdAlone,
    /// To the next minor version of etcd.
    EtcdUpgraded,
    Replaced(Rotated),
    /// To the next minor version of Kubernetes.
    Upgraded,
    /// Another setting of API servers, rolled back when the first of them has it.
    HalfDoneAndUndone,
    NodeDrained,
}

impl Change {
    const ALL: [Self; 12] = [
        Self::ApiServersRolled,
        Self::ControllersRolled,
        Self::EtcdRolled,
        Self::EtcdScaled,
        Self::EtcdAlone,
        Self::EtcdUpgraded,
        Self::Replaced(Rotated::ServiceAccount),
        Self::Replaced(Rotated::Encryption),
        Self::Replaced(Rotated::CertificateAuthorities),
        Self::Upgraded,
        Self::HalfDoneAndUndone,
        Self::NodeDrained,
    ];

    /// Seconds that it takes undisturbed (docs/hosted-measurements.md), within which faults come.
    fn seconds(self) -> u64 {
        match self {
            Self::ControllersRolled => 14,
            Self::NodeDrained => 20,
            Self::EtcdScaled | Self::EtcdAlone => 28,
            Self::ApiServersRolled | Self::Upgraded | Self::HalfDoneAndUndone => 30,
            Self::EtcdRolled | Self::EtcdUpgraded => 70,
            Self::Replaced(Rotated::CertificateAuthorities) => 180,
            Self::Replaced(_) => 100,
        }
    }

    /// Whether a member of etcd may lose its data or its peers meanwhile. Not while a node is out, which has another one along, and
    /// not where one member has all that there is.
    fn bears_a_grave_fault(self) -> bool {
        !matches!(self, Self::NodeDrained | Self::EtcdAlone)
    }

    /// Within which it must come to its end, whatever befalls it.
    pub(crate) fn limit(self) -> Duration {
        FOR_FAULTS + Duration::from_secs(2 * self.seconds())
    }
}

/// What befalls it meanwhile. A number chooses among those of a component that can be hurt at that moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Fault {
    /// SIGKILL of the upstream process.
    ChildKilled(Component, usize),
    /// SIGKILL of the container's first process, ours, with which the kernel ends all others.
    ContainerKilled(Component, usize),
    /// SIGSTOP of the upstream process, and SIGCONT after a while if it still lives.
    ChildFrozen(Component, usize, Duration),
    PodDeleted(Component, usize),
    /// A member's Pod and volume, both deleted.
    VolumeLost(usize),
    /// etcd's leader and its peers do not reach each other; clients reach all of them.
    LeaderCutOff(Duration),
    /// A part of the packets between them is lost: they reach each other slowly.
    LeaderSlow(Duration),
    /// Dead for a while, then started again with its disk.
    NodeDead(u8, Duration),
    /// No space is left where a member of etcd has its data, nor for others on its node.
    DiskFull(usize, Duration),
    /// The disk takes few writes of a member of etcd.
    DiskSlow(usize, Duration),
    /// The date is wrong by so many seconds in all Pods of the release on a node, and jumps again when it is set right.
    ClockJump(u8, i32, Duration),
}

/// One fault, and how long after the change began it comes, whatever still goes on of the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) at: Duration,
    pub(crate) fault: Fault,
}

/// A change and what befalls the control plane meanwhile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub(crate) change: Change,
    pub(crate) steps: Vec<Step>,
}

impl Trial {
    /// Whether a member of etcd may be gone for good before it has left: no container of a Pod that is being deleted starts again.
    pub(crate) fn may_strand_etcd(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.fault, Fault::ContainerKilled(Component::Etcd, _)))
    }
}

/// Those of one seed after those of the other. Upgrades are made once: a second one would change nothing.
pub(crate) fn trials_of_all(seeds: &[u64], kind: &str) -> Vec<Trial> {
    let mut all: Vec<Trial> = Vec::new();
    for trial in seeds.iter().flat_map(|seed| trials(*seed, kind)) {
        let is_upgrade = matches!(trial.change, Change::Upgraded | Change::EtcdUpgraded);
        if !is_upgrade || all.iter().all(|before| before.change != trial.change) {
            all.push(trial);
        }
    }
    all
}

/// Every change once, in some order, each with a fault that has `kind` in its name or as its victim; without changes that bear none.
fn trials(seed: u64, kind: &str) -> Vec<Trial> {
    let mut random = XorShiftRng::seed_from_u64(seed);
    let mut changes = Change::ALL;
    changes.shuffle(&mut random);
    let has_it = |trial: &Trial| trial.steps.iter().any(|step| format!("{:?}", step.fault).contains(kind));
    let drawn = |change| (0..DRAWS).map(|_| trial(&mut random, change)).find(has_it);
    changes.into_iter().filter_map(drawn).collect()
}

fn trial(random: &mut XorShiftRng, change: Change) -> Trial {
    let mut moments: Vec<u64> =
        (0..FAULTS).map(|_| random.random_range(0..change.seconds() * 1_000)).collect();
    moments.sort_unstable();
    // One grave fault at most: two could take a majority of etcd's members away for good, which is no fault of ours.
    let grave = if change.bears_a_grave_fault() { random.random_range(0..FAULTS) } else { FAULTS };
    let steps = moments.into_iter().enumerate().map(|(index, moment)| {
        let fault = if index == grave { grave_fault(random) } else { light_fault(random) };
        Step { at: Duration::from_millis(moment), fault }
    });
    Trial { change, steps: steps.collect() }
}

fn light_fault(random: &mut XorShiftRng) -> Fault {
    let component = COMPONENTS.choose(random).copied().unwrap_or(Component::Etcd);
    let which = random.random_range(0..60);
    match random.random_range(0..5_u32) {
        0 if component.has_child() => Fault::ChildKilled(component, which),
        1 if component.has_child() => Fault::ChildFrozen(component, which, a_while(random)),
        2 => Fault::PodDeleted(component, which),
        3 => {
            let seconds = JUMPS[which % JUMPS.len()] * if random.random() { 1 } else { -1 };
            Fault::ClockJump(
                random.random_range(1..=3),
                seconds,
                Duration::from_millis(random.random_range(DEAD)),
            )
        }
        _ => Fault::ContainerKilled(component, which),
    }
}

/// What befalls etcd's data or its quorum. A full disk does: a member that finds no space ends, and others on its node with it.
fn grave_fault(random: &mut XorShiftRng) -> Fault {
    match random.random_range(0..6_u32) {
        0 => Fault::VolumeLost(random.random_range(0..3)),
        1 => Fault::LeaderCutOff(a_while(random)),
        2 => Fault::LeaderSlow(a_while(random)),
        3 => Fault::DiskFull(random.random_range(0..60), a_while(random)),
        4 => Fault::DiskSlow(random.random_range(0..60), a_while(random)),
        _ => {
            let node = NODES_THAT_DIE.choose(random).copied().unwrap_or(2);
            Fault::NodeDead(node, Duration::from_millis(random.random_range(DEAD)))
        }
    }
}

fn a_while(random: &mut XorShiftRng) -> Duration {
    Duration::from_millis(random.random_range(A_WHILE))
}

#[test]
fn a_seed_gives_one_plan_with_every_change_and_at_most_one_grave_fault_each() {
    let grave = |step: &&Step| {
        use Fault::{ChildFrozen, ChildKilled, ClockJump, ContainerKilled, PodDeleted};
        !matches!(
            step.fault,
            ChildKilled(..) | ContainerKilled(..) | ChildFrozen(..) | PodDeleted(..) | ClockJump(..)
        )
    };
    for seed in 0..200 {
        let plan = trials(seed, "");
        assert_eq!(plan, trials(seed, ""));
        let kept = serde_json::to_string(&plan).unwrap();
        assert_eq!(serde_json::from_str::<Vec<Trial>>(&kept).unwrap(), plan, "{kept}");
        for change in Change::ALL {
            assert_eq!(plan.iter().filter(|trial| trial.change == change).count(), 1, "{change:?}");
        }
        for trial in &plan {
            let at_most = usize::from(trial.change.bears_a_grave_fault());
            assert_eq!(trial.steps.iter().filter(grave).count(), at_most, "{trial:?}");
            let within = Duration::from_secs(trial.change.seconds());
            assert!(trial.steps.iter().all(|step| step.at < within), "{trial:?}");
        }
    }
    assert_ne!(trials(1, ""), trials(2, ""));
}

#[test]
fn one_kind_of_fault_befalls_every_change_that_bears_it() {
    let jumps = |trial: &&Trial| trial.steps.iter().any(|step| matches!(step.fault, Fault::ClockJump(..)));
    assert_eq!(trials(1, "ClockJump").iter().filter(jumps).count(), Change::ALL.len());
    assert_eq!(trials(1, "VolumeLost").len(), Change::ALL.len() - 2);
    assert_eq!(trials(1, "Flood"), []);
}

#[test]
fn several_seeds_repeat_every_change_but_the_upgrades() {
    let both = trials_of_all(&[1, 2], "Etcd");
    assert_eq!(both[..Change::ALL.len()], trials(1, "Etcd"));
    assert_eq!(both.len(), 2 * Change::ALL.len() - 2);
}

#[test]
fn what_is_done_without_a_seed_has_every_kind_of_fault() {
    let kinds = |seed| -> HashSet<_> {
        let steps = trials(seed, "").into_iter().flat_map(|trial| trial.steps);
        steps.map(|step| discriminant(&step.fault)).collect()
    };
    let all: HashSet<_> = (0..100).flat_map(kinds).collect();
    let next = (super::SEED..super::SEED + 1_000).find(|seed| kinds(*seed) == all);
    assert_eq!(next, Some(super::SEED), "the next seed that has");
}
