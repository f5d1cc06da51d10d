//! The faults and operator actions of a plan, with their JSON and display formats. No I/O.

use std::fmt;
use std::time::Duration;

use pki_certificates::RotationTarget;
use serde::{Deserialize, Serialize};

use crate::explorer::milliseconds;

/// Which process of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Process {
    /// The upstream component.
    Child,
    /// The Pilothouse supervisor.
    Supervisor,
}

/// A fault or an operator action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Event {
    /// Sends SIGKILL to all of these processes at once.
    Kill(Vec<(String, Process)>),
    /// Sends SIGSTOP to a process, and later SIGCONT.
    Freeze {
        /// The instance.
        instance: String,
        /// Which of its processes.
        process: Process,
        /// The duration of the fault.
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// Sends SIGTERM to a supervisor, as when its Pod is replaced.
    Stop(String),
    /// Kills an etcd member and deletes its data. Waits until all members are ready first.
    LoseVolume(String),
    /// A one-way partition: a member's peer port is unreachable, but it can still reach its peers.
    CutOff {
        /// The member.
        member: String,
        /// The duration of the fault.
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// A full partition between a member and its peers.
    Isolate {
        /// The member.
        member: String,
        /// The duration of the fault.
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// Packet loss between etcd members.
    Loss {
        /// The percentage of packets that are dropped.
        percent: u32,
        /// The duration of the fault.
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// Packet delay between etcd members.
    Delay {
        /// The one-way delay.
        #[serde(with = "milliseconds", rename = "packetMilliseconds")]
        packet: Duration,
        /// The duration of the fault.
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// Fills the small volume.
    FillVolume {
        /// The member with the small volume.
        member: String,
        /// The duration of the fault.
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// Throttles the small volume.
    SlowVolume {
        /// The member with the small volume.
        member: String,
        /// The allowed writes per second.
        writes: u32,
        /// The duration of the fault.
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// Freezes all processes of the instances with the same ordinal, like a stalled machine.
    Stall {
        /// The instances.
        instances: Vec<String>,
        /// The duration of the fault.
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// Moves the clock of all Pilothouse processes ahead. The static Go binaries are not affected.
    ClockAhead {
        /// The offset.
        #[serde(with = "milliseconds", rename = "aheadMilliseconds")]
        ahead: Duration,
        /// The duration of the fault.
        #[serde(with = "milliseconds", rename = "milliseconds")]
        lasts: Duration,
    },
    /// Requests a key or CA rotation. The request fails harmlessly if one is in progress.
    Rotate(RotationTarget),
    /// Restarts the API servers one at a time, each when all are ready.
    RollApiServers,
    /// Stops the whole control plane and restarts it immediately.
    DownAndUp,
    /// Defragments a member.
    Defragment(String),
    /// Saves a snapshot of a member.
    Snapshot(String),
}

impl Event {
    /// The instances that the event refers to.
    #[must_use]
    pub fn instances(&self) -> Vec<&String> {
        match self {
            Self::Kill(victims) => victims.iter().map(|(instance, _)| instance).collect(),
            Self::Stall { instances, .. } => instances.iter().collect(),
            Self::Freeze { instance: one, .. }
            | Self::CutOff { member: one, .. }
            | Self::Isolate { member: one, .. }
            | Self::FillVolume { member: one, .. }
            | Self::SlowVolume { member: one, .. }
            | Self::Stop(one)
            | Self::LoseVolume(one)
            | Self::Defragment(one)
            | Self::Snapshot(one) => vec![one],
            Self::Loss { .. }
            | Self::Delay { .. }
            | Self::ClockAhead { .. }
            | Self::Rotate(_)
            | Self::RollApiServers
            | Self::DownAndUp => Vec::new(),
        }
    }
}

impl fmt::Display for Process {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Child => "child",
            Self::Supervisor => "supervisor",
        })
    }
}

impl fmt::Display for Event {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(victims) => {
                formatter.write_str("kill")?;
                victims
                    .iter()
                    .try_for_each(|(instance, process)| write!(formatter, " {instance}'s {process}"))
            }
            Self::Freeze { instance, process, lasts } => {
                write!(formatter, "freeze {instance}'s {process} for {lasts:.1?}")
            }
            Self::Stop(instance) => write!(formatter, "stop {instance}"),
            Self::LoseVolume(member) => write!(formatter, "lose all data of {member}"),
            Self::CutOff { member, lasts } => {
                write!(formatter, "block the peer port of {member} for {lasts:.1?}")
            }
            Self::Isolate { member, lasts } => {
                write!(formatter, "partition {member} from its peers for {lasts:.1?}")
            }
            Self::Loss { percent, lasts } => {
                write!(formatter, "drop {percent}% of etcd peer packets for {lasts:.1?}")
            }
            Self::Delay { packet, lasts } => {
                write!(formatter, "delay etcd peer packets by {packet:.1?} for {lasts:.1?}")
            }
            Self::FillVolume { member, lasts } => {
                write!(formatter, "fill the volume of {member} for {lasts:.1?}")
            }
            Self::SlowVolume { member, writes, lasts } => {
                write!(
                    formatter,
                    "throttle the disk of {member} to {writes} writes per second for {lasts:.1?}"
                )
            }
            Self::Stall { instances, lasts } => {
                write!(formatter, "stall {} for {lasts:.1?}", instances.join(", "))
            }
            Self::ClockAhead { ahead, lasts } => {
                write!(formatter, "set the supervisors' clock {ahead:.0?} ahead for {lasts:.1?}")
            }
            Self::Rotate(what) => write!(formatter, "rotate {}", what.plural()),
            Self::RollApiServers => formatter.write_str("restart API servers one after the other"),
            Self::DownAndUp => formatter.write_str("stop and restart the control plane"),
            Self::Defragment(member) => write!(formatter, "defragment {member}"),
            Self::Snapshot(member) => write!(formatter, "save a snapshot of {member}"),
        }
    }
}
