//! Decides whether an unreachable Pod may be evicted. No I/O.
//!
//! An observer cannot tell a dead node from a partition, so the rules hold for both. If two observers
//! choose each other's survivor, the PodDisruptionBudget admits only the first eviction.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use base_names::Component;

/// Limits the evictions of a component, so that a flapping network cannot keep replacing its Pods.
const MAX_EVICTIONS: usize = 3;
const EVICTION_WINDOW: Duration = Duration::from_mins(15);

/// What the observer learned by connecting to a Pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    /// The Pod has no address, or its node's kernel neither accepts nor refuses a connection.
    Unreachable,
    /// The kernel responds, but the Pod is slow, not ready, or has lost etcd.
    Reachable,
    Working,
}

/// A Pod of the release.
#[derive(Debug, Clone)]
pub(crate) struct Replica {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) component: Component,
    /// The hash of the Pod template.
    pub(crate) revision: String,
    pub(crate) node: Option<String>,
    pub(crate) addresses: Vec<IpAddr>,
    /// Whether the Pod is Ready and not terminating, so that Services send connections to it.
    pub(crate) in_service: bool,
    pub(crate) terminating: bool,
    pub(crate) health: Health,
}

/// Why a Pod is not evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    NotEvictable,
    NodeResponds,
    NoMajority,
    NoSurvivor,
    TooManyEvictions,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::NotEvictable => "it is not one of several API servers or konnectivity servers",
            Self::NodeResponds => "its node responds",
            Self::NoMajority => "no majority of the control plane works, as seen from this node",
            Self::NoSurvivor => "no other replica works",
            Self::TooManyEvictions => "too many replicas were evicted recently",
        })
    }
}

/// The decisions of one observer. Times are measured from any fixed point.
#[derive(Debug, Default)]
pub(crate) struct Planner {
    evictions: Vec<(Component, Duration)>,
}

impl Planner {
    /// Checks that `suspect` may be evicted. `all` holds every Pod of the release.
    pub(crate) fn check(&self, suspect: &Replica, all: &[Replica], now: Duration) -> Result<(), Obstacle> {
        let require = |holds: bool, obstacle| if holds { Ok(()) } else { Err(obstacle) };
        let replicas = || all.iter().filter(|pod| pod.component == suspect.component && !pod.terminating);
        // A single replica has two Pods during a rollout, and its budget protects neither of them.
        let is_replicated =
            replicas().any(|one| replicas().filter(|other| other.revision == one.revision).count() > 1);
        let is_exposed = matches!(suspect.component, Component::KubeApiserver | Component::Konnectivity);
        require(is_exposed && is_replicated && suspect.in_service, Obstacle::NotEvictable)?;
        let mut on_node = all.iter().filter(|pod| pod.node == suspect.node);
        require(on_node.all(|pod| pod.health == Health::Unreachable), Obstacle::NodeResponds)?;
        require(sees_majority(all), Obstacle::NoMajority)?;
        require(replicas().any(|pod| pod.in_service && pod.health == Health::Working), Obstacle::NoSurvivor)?;
        let recent =
            self.evictions.iter().filter(|(of, at)| *of == suspect.component && now < *at + EVICTION_WINDOW);
        require(recent.count() < MAX_EVICTIONS, Obstacle::TooManyEvictions)
    }

    pub(crate) fn record_eviction(&mut self, component: Component, now: Duration) {
        self.evictions.retain(|(_, at)| now < *at + EVICTION_WINDOW);
        self.evictions.push((component, now));
    }
}

/// Whether a majority of etcd's members work, because only that side of a partition can serve. With
/// an external etcd, a majority of the nodes must be reachable instead.
fn sees_majority(all: &[Replica]) -> bool {
    let members = || all.iter().filter(|pod| pod.component == Component::Etcd);
    if members().next().is_some() {
        return 2 * members().filter(|pod| pod.health == Health::Working).count() > members().count();
    }
    let nodes = |counts: fn(&&Replica) -> bool| {
        all.iter().filter(counts).filter_map(|pod| pod.node.as_ref()).collect::<BTreeSet<_>>().len()
    };
    2 * nodes(|pod| pod.health != Health::Unreachable) > nodes(|_| true)
}

#[cfg(test)]
mod tests;
