//! The faults that tests inject, with their JSON format. No I/O.

use std::time::Duration;

use base_names::Component;
use serde::{Deserialize, Serialize};

use crate::milliseconds;

/// Where a control plane runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Place {
    /// On this machine, with `pilothouse up`.
    Local,
    /// In Pods, as a Helm release.
    Hosted,
}

/// One of the two processes of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// The upstream component.
    Child,
    /// The Pilothouse process, which is the main process of a container.
    Supervisor,
}

/// Selects a replica when a fault begins. Written as `kube-apiserver-1` or `etcd-leader`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Target {
    /// The replica at this position in the order of names, modulo the number of replicas.
    Replica(Component, usize),
    /// The member that leads etcd.
    EtcdLeader,
}

const ETCD_LEADER: &str = "etcd-leader";

impl From<Target> for String {
    fn from(target: Target) -> Self {
        match target {
            Target::Replica(component, index) => format!("{component}-{index}"),
            Target::EtcdLeader => ETCD_LEADER.to_owned(),
        }
    }
}

impl TryFrom<String> for Target {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if text == ETCD_LEADER {
            return Ok(Self::EtcdLeader);
        }
        let replica = text.rsplit_once('-').and_then(|(name, index)| {
            let component = Component::ALL.into_iter().find(|component| component.name() == name)?;
            Some(Self::Replica(component, index.parse().ok()?))
        });
        replica.ok_or_else(|| format!("unknown instance {text}"))
    }
}

/// A fault. One with the field `lasts` ends after that time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "the comment of each fault explains its fields")]
pub enum Fault {
    /// SIGKILL of all these processes at once.
    Kill(Vec<(Target, Role)>),
    /// SIGKILL of all replicas of a component. Their Pods are replaced, which avoids the kubelet's
    /// backoff.
    KillAll(Component),
    /// SIGSTOP of one process.
    Freeze {
        instance: Target,
        process: Role,
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// SIGSTOP of both processes of these replicas, as on a stalled machine.
    Stall {
        instances: Vec<Target>,
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// A graceful stop: the deletion of a Pod, or SIGTERM to a supervisor.
    Stop(Target),
    /// The loss of an etcd member's data.
    LoseVolume(Target),
    /// A one-way partition: a member's peer port is unreachable, but the member reaches its peers.
    CutOff {
        member: Target,
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// A partition between a member and its peers. Clients still reach all members.
    Isolate {
        member: Target,
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// Packet loss between etcd members. In Pods, it affects only the leader's connections.
    Loss {
        percent: u32,
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// A one-way delay of each packet between etcd members.
    Delay {
        #[serde(with = "milliseconds", rename = "packetMilliseconds")]
        packet: Duration,
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// A full disk under a member's data.
    FillVolume {
        member: Target,
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// A tenant writes until etcd reaches its quota, and then deletes those objects.
    FillDatabase,
    /// Each flush to a member's disk takes up to `flush`.
    SlowVolume {
        member: Target,
        #[serde(with = "milliseconds", rename = "flushMilliseconds")]
        flush: Duration,
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// The clock of all Pilothouse processes is ahead, from their first instruction. The upstream
    /// binaries are not affected.
    ClockAhead {
        #[serde(with = "milliseconds", rename = "aheadMilliseconds")]
        ahead: Duration,
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// The clock of all the release's processes on one node is off by `seconds`.
    ClockJump {
        node: u8,
        seconds: i32,
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// A management node crashes, and starts again with the same disk.
    KillNode {
        node: u8,
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
}

impl Fault {
    /// Returns the only place in which this fault can be injected, if there is just one.
    #[must_use]
    pub fn only_in(&self) -> Option<Place> {
        match self {
            Self::CutOff { .. } | Self::Delay { .. } | Self::ClockAhead { .. } => Some(Place::Local),
            Self::ClockJump { .. } | Self::KillNode { .. } => Some(Place::Hosted),
            _ => None,
        }
    }
}
