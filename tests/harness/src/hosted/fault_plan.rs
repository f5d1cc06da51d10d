//! Generates a plan of changes and faults from a seed. No I/O.
//!
//! The same seed gives the same plan on every machine.

use std::time::Duration;

use base_names::Component;
use pki_certificates::RotationTarget;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use rand_xorshift::XorShiftRng;
use serde::{Deserialize, Serialize};

use crate::hosted::COMPONENTS;

/// The default seed. Its plan contains every kind of fault.
pub const DEFAULT_SEED: u64 = 214;
/// The number of faults per change.
const FAULTS: usize = 2;
/// The attempts to draw a trial with a given fault. The rarest fault occurs once in eight draws.
const MAX_DRAWS: usize = 1_000;
/// The duration of a freeze, a network fault or a disk fault, in milliseconds. An unresponsive etcd
/// is killed after 10 s, and other components after 30 s.
const SHORT_FAULT_MILLIS: std::ops::RangeInclusive<u64> = 2_000..=15_000;
/// The duration of a node failure or a clock jump, in milliseconds. Kubernetes detects only the
/// longer failures.
const LONG_FAULT_MILLIS: std::ops::RangeInclusive<u64> = 10_000..=60_000;
/// Clock offsets in seconds: within the 5 min that certificates are backdated, past the token
/// lifetime, past the certificate renewal time, and past the certificate expiry (72 h).
const JUMPS: [i32; 4] = [240, 2 * 3_600, 48 * 3_600, 96 * 3_600];
/// The load runs on node 1, which must stay up.
const NODES_THAT_DIE: [u8; 2] = [2, 3];
/// The extra time for faults: a node returns after a minute, and an etcd member has to rejoin.
const FAULT_ALLOWANCE: Duration = Duration::from_secs(300);

/// A change that an operator makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Restart the API servers.
    ApiServersRolled,
    /// Restart the controller managers and schedulers.
    ControllersRolled,
    /// Restart the etcd members.
    EtcdRolled,
    /// Scale etcd to five members and back to three.
    EtcdScaled,
    /// Scale etcd to one member and back to three.
    EtcdScaledToOne,
    /// Upgrade etcd to the next minor version.
    EtcdUpgraded,
    /// Rotate a key or the CAs.
    Rotated(RotationTarget),
    /// Upgrade Kubernetes to the next minor version.
    Upgraded,
    /// Change an API server flag, and roll back after the first new Pod.
    PartialRolloutRolledBack,
    /// Drain and uncordon a node.
    NodeDrained,
}

impl Change {
    const ALL: [Self; 12] = [
        Self::ApiServersRolled,
        Self::ControllersRolled,
        Self::EtcdRolled,
        Self::EtcdScaled,
        Self::EtcdScaledToOne,
        Self::EtcdUpgraded,
        Self::Rotated(RotationTarget::ServiceAccount),
        Self::Rotated(RotationTarget::Encryption),
        Self::Rotated(RotationTarget::CertificateAuthorities),
        Self::Upgraded,
        Self::PartialRolloutRolledBack,
        Self::NodeDrained,
    ];

    /// Returns the measured duration without faults, in seconds. Faults start within this time.
    fn seconds(self) -> u64 {
        match self {
            Self::ControllersRolled => 14,
            Self::NodeDrained => 20,
            Self::EtcdScaled | Self::EtcdScaledToOne => 28,
            Self::ApiServersRolled | Self::Upgraded | Self::PartialRolloutRolledBack => 30,
            Self::EtcdRolled | Self::EtcdUpgraded => 70,
            Self::Rotated(RotationTarget::CertificateAuthorities) => 180,
            Self::Rotated(_) => 100,
        }
    }

    /// Returns whether an etcd member may lose its data or its peers during this change. It may not
    /// during a drain, which takes down another member, or while there is only one member.
    fn allows_severe_fault(self) -> bool {
        !matches!(self, Self::NodeDrained | Self::EtcdScaledToOne)
    }

    /// Returns the time within which the change must complete despite any fault.
    #[must_use]
    pub fn timeout(self) -> Duration {
        FAULT_ALLOWANCE + Duration::from_secs(2 * self.seconds())
    }
}

/// A fault. An index selects one of the Pods that are eligible at that time, modulo their number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// SIGKILL of the upstream process.
    ChildKilled(Component, usize),
    /// SIGKILL of the container's main process, which also kills all other processes in it.
    ContainerKilled(Component, usize),
    /// SIGSTOP of the upstream process, and SIGCONT after a while if it still lives.
    ChildFrozen(Component, usize, Duration),
    /// A graceful Pod deletion.
    PodDeleted(Component, usize),
    /// Deletion of an etcd member's Pod and volume.
    VolumeLost(usize),
    /// A partition between the etcd leader and its peers. Clients still reach all members.
    LeaderPartitioned(Duration),
    /// Packet loss between the etcd leader and its peers.
    LeaderSlow(Duration),
    /// A node crash, followed by a restart with the same disk.
    NodeDead(u8, Duration),
    /// A full volume disk on the node of an etcd member.
    DiskFull(usize, Duration),
    /// Throttled disk writes for an etcd member.
    DiskSlow(usize, Duration),
    /// A temporary clock offset, in seconds, in all of the release's Pods on one node.
    ClockJump(u8, i32, Duration),
}

/// A scheduled fault. It starts on time even if the previous fault is still active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The time since the start of the change.
    pub at: Duration,
    /// The fault to inject.
    pub fault: Fault,
}

/// A change and the faults that are injected during it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The change.
    pub change: Change,
    /// The faults, in order.
    pub steps: Vec<Step>,
}

impl Trial {
    /// Returns whether an etcd member may exit permanently before it is removed from the cluster.
    /// The kubelet does not restart the containers of a terminating Pod.
    #[must_use]
    pub fn may_strand_etcd(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.fault, Fault::ContainerKilled(Component::Etcd, _)))
    }
}

/// Concatenates the plans of several seeds. Each upgrade is included only once.
///
/// Every trial has a fault whose name or target contains `kind`.
#[must_use]
pub fn trials_of_all(seeds: &[u64], kind: &str) -> Vec<Trial> {
    let mut all: Vec<Trial> = Vec::new();
    for trial in seeds.iter().flat_map(|seed| trials(*seed, kind)) {
        let is_upgrade = matches!(trial.change, Change::Upgraded | Change::EtcdUpgraded);
        if !is_upgrade || all.iter().all(|before| before.change != trial.change) {
            all.push(trial);
        }
    }
    all
}

/// Returns every change once, in random order. Omits changes that allow no fault matching `kind`.
fn trials(seed: u64, kind: &str) -> Vec<Trial> {
    let mut random = XorShiftRng::seed_from_u64(seed);
    let mut changes = Change::ALL;
    changes.shuffle(&mut random);
    let has_it = |trial: &Trial| trial.steps.iter().any(|step| format!("{:?}", step.fault).contains(kind));
    let drawn = |change| (0..MAX_DRAWS).map(|_| trial(&mut random, change)).find(has_it);
    changes.into_iter().filter_map(drawn).collect()
}

fn trial(random: &mut XorShiftRng, change: Change) -> Trial {
    let mut moments: Vec<u64> =
        (0..FAULTS).map(|_| random.random_range(0..change.seconds() * 1_000)).collect();
    moments.sort_unstable();
    // At most one severe fault, because two could destroy a majority of the etcd members.
    let severe = if change.allows_severe_fault() { random.random_range(0..FAULTS) } else { FAULTS };
    let steps = moments.into_iter().enumerate().map(|(index, moment)| {
        let fault = if index == severe { severe_fault(random) } else { light_fault(random) };
        Step { at: Duration::from_millis(moment), fault }
    });
    Trial { change, steps: steps.collect() }
}

/// A fault of the soak suite. The suite chooses targets so that other processes live long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SoakFault {
    /// A fault that the supervisors survive.
    Survivable(Fault),
    /// A crash of a management node, followed by a restart.
    NodeDead(Duration),
    /// SIGKILL of all processes in a container.
    ContainerKilled(Component),
    /// Loss of all packets between the workers and the API.
    WorkersCutOff(Duration),
    /// 100 pending certificate signing requests of 250 kB each.
    LargeCsrs,
}

/// Returns endless rounds of faults. Each round has every kind once, in random order.
pub fn soak_faults(seed: u64) -> impl Iterator<Item = SoakFault> {
    let mut random = XorShiftRng::seed_from_u64(seed);
    let round = move || {
        let mut supervised: Vec<_> = COMPONENTS.into_iter().filter(|it| it.has_child()).collect();
        supervised.shuffle(&mut random);
        let which = random.random_range(0..60);
        let mut faults = [
            SoakFault::Survivable(Fault::ChildKilled(supervised[0], which)),
            SoakFault::Survivable(Fault::ChildFrozen(supervised[1], which, short_duration(&mut random))),
            SoakFault::Survivable(Fault::LeaderPartitioned(short_duration(&mut random))),
            SoakFault::NodeDead(Duration::from_millis(random.random_range(LONG_FAULT_MILLIS))),
            SoakFault::ContainerKilled(supervised[2]),
            // Longer than the 50 s after which Kubernetes declares a node dead.
            SoakFault::WorkersCutOff(Duration::from_secs(random.random_range(70..=120))),
            SoakFault::LargeCsrs,
        ];
        faults.shuffle(&mut random);
        faults
    };
    std::iter::repeat_with(round).flatten()
}

fn light_fault(random: &mut XorShiftRng) -> Fault {
    let component = COMPONENTS.choose(random).copied().unwrap_or(Component::Etcd);
    let which = random.random_range(0..60);
    match random.random_range(0..5_u32) {
        0 if component.has_child() => Fault::ChildKilled(component, which),
        1 if component.has_child() => Fault::ChildFrozen(component, which, short_duration(random)),
        2 => Fault::PodDeleted(component, which),
        3 => {
            let seconds = JUMPS[which % JUMPS.len()] * if random.random() { 1 } else { -1 };
            Fault::ClockJump(
                random.random_range(1..=3),
                seconds,
                Duration::from_millis(random.random_range(LONG_FAULT_MILLIS)),
            )
        }
        _ => Fault::ContainerKilled(component, which),
    }
}

/// Draws a fault that threatens etcd's data or quorum. A full disk crashes all members on a node.
fn severe_fault(random: &mut XorShiftRng) -> Fault {
    match random.random_range(0..6_u32) {
        0 => Fault::VolumeLost(random.random_range(0..3)),
        1 => Fault::LeaderPartitioned(short_duration(random)),
        2 => Fault::LeaderSlow(short_duration(random)),
        3 => Fault::DiskFull(random.random_range(0..60), short_duration(random)),
        4 => Fault::DiskSlow(random.random_range(0..60), short_duration(random)),
        _ => {
            let node = NODES_THAT_DIE.choose(random).copied().unwrap_or(2);
            Fault::NodeDead(node, Duration::from_millis(random.random_range(LONG_FAULT_MILLIS)))
        }
    }
}

fn short_duration(random: &mut XorShiftRng) -> Duration {
    Duration::from_millis(random.random_range(SHORT_FAULT_MILLIS))
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::mem::discriminant;

    use super::*;

    #[test]
    fn a_plan_is_deterministic_and_has_every_change_with_at_most_one_severe_fault() {
        let severe = |step: &&Step| {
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
                let at_most = usize::from(trial.change.allows_severe_fault());
                assert_eq!(trial.steps.iter().filter(severe).count(), at_most, "{trial:?}");
                let within = Duration::from_secs(trial.change.seconds());
                assert!(trial.steps.iter().all(|step| step.at < within), "{trial:?}");
            }
        }
        assert_ne!(trials(1, ""), trials(2, ""));
    }

    #[test]
    fn a_fault_filter_applies_to_every_change_that_allows_the_fault() {
        let jumps =
            |trial: &&Trial| trial.steps.iter().any(|step| matches!(step.fault, Fault::ClockJump(..)));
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
    fn the_default_seed_has_every_kind_of_fault() {
        let kinds = |seed| -> HashSet<_> {
            let steps = trials(seed, "").into_iter().flat_map(|trial| trial.steps);
            steps.map(|step| discriminant(&step.fault)).collect()
        };
        let all: HashSet<_> = (0..100).flat_map(kinds).collect();
        let next = (DEFAULT_SEED..DEFAULT_SEED + 1_000).find(|seed| kinds(*seed) == all);
        assert_eq!(next, Some(DEFAULT_SEED), "use the next seed that has every kind of fault");
    }
}
