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

impl Replica {
    /// Whether Services send connections for `address` to this Pod.
    pub(crate) fn serves(&self, address: IpAddr) -> bool {
        self.in_service && self.addresses.contains(&address)
    }

    pub(crate) fn serves_any(&self, addresses: &[IpAddr]) -> bool {
        addresses.iter().any(|address| self.serves(*address))
    }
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
    evictions: Vec<Eviction>,
}

#[derive(Debug)]
struct Eviction {
    component: Component,
    at: Duration,
}

impl Eviction {
    fn is_recent(&self, now: Duration) -> bool {
        now < self.at + EVICTION_WINDOW
    }
}

impl Planner {
    /// Checks that `suspect` may be evicted. `all` holds every Pod of the release.
    pub(crate) fn check(&self, suspect: &Replica, all: &[Replica], now: Duration) -> Result<(), Obstacle> {
        let replicas: Vec<&Replica> =
            all.iter().filter(|pod| pod.component == suspect.component && !pod.terminating).collect();
        let is_exposed = matches!(suspect.component, Component::KubeApiserver | Component::Konnectivity);
        if !is_exposed || !suspect.in_service || !is_replicated(&replicas) {
            return Err(Obstacle::NotEvictable);
        }

        // After a crash or under overload, the node's kernel still responds.
        if all.iter().any(|pod| pod.node == suspect.node && pod.health != Health::Unreachable) {
            return Err(Obstacle::NodeResponds);
        }

        // The observer itself may be the one that is cut off.
        if !sees_majority(all) {
            return Err(Obstacle::NoMajority);
        }

        if !replicas.iter().any(|pod| pod.in_service && pod.health == Health::Working) {
            return Err(Obstacle::NoSurvivor);
        }

        if self.recent_evictions(suspect.component, now) >= MAX_EVICTIONS {
            return Err(Obstacle::TooManyEvictions);
        }
        Ok(())
    }

    pub(crate) fn record_eviction(&mut self, component: Component, now: Duration) {
        self.evictions.retain(|it| it.is_recent(now));
        self.evictions.push(Eviction { component, at: now });
    }

    fn recent_evictions(&self, component: Component, now: Duration) -> usize {
        self.evictions.iter().filter(|it| it.component == component && it.is_recent(now)).count()
    }
}

/// Whether several Pods have the same template. A single replica has two Pods during a rollout, and
/// its PodDisruptionBudget protects neither of them.
fn is_replicated(replicas: &[&Replica]) -> bool {
    let revisions: BTreeSet<&str> = replicas.iter().map(|pod| pod.revision.as_str()).collect();
    revisions.len() < replicas.len()
}

/// Whether a majority of etcd's members work, because only that side of a partition can serve. With
/// an external etcd, a majority of the nodes must be reachable instead.
fn sees_majority(all: &[Replica]) -> bool {
    let members: Vec<&Replica> = all.iter().filter(|pod| pod.component == Component::Etcd).collect();
    if members.is_empty() {
        let reachable = all.iter().filter(|pod| pod.health != Health::Unreachable);
        return 2 * count_nodes(reachable) > count_nodes(all.iter());
    }

    let working = members.iter().filter(|member| member.health == Health::Working).count();
    2 * working > members.len()
}

fn count_nodes<'a>(pods: impl Iterator<Item = &'a Replica>) -> usize {
    pods.filter_map(|pod| pod.node.as_ref()).collect::<BTreeSet<_>>().len()
}

#[cfg(test)]
mod tests;
