//! Injects seeded random faults and operator actions into a control plane under load.
//!
//! A run fails on a lost write, a missed watch event, two leaders, diverging etcd members, or a
//! control plane that does not recover. Every fault is survivable: only one member loses its data
//! at a time. A saved plan can be replayed.

mod clock;
mod contents;
mod event;
mod faults;
mod members;
mod milliseconds;
mod network;
mod operations;
mod plan;
mod replicas;
mod run;
mod slow_network;
mod small_volume;

pub use event::{Event, Process};
pub use members::{client_urls, knows_a_leader, peer_ports};
pub use network::{NetworkFault, in_own_namespaces};
pub use plan::{INSTANCES, Plan, Step};
pub use run::{Outcome, run};
pub use slow_network::PacketDelay;
