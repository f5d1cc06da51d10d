//! Supervision of the konnectivity server, through which API servers reach the hosted cluster's
//! network (`docs/design/nodes.md#tunnel`).
//!
//! The server is ready as soon as it listens, because agents can only connect to a ready Pod. Before
//! it stops, it waits for another server to take over and lets the API servers move their
//! connections.

mod agents;
mod component;
mod configuration;
mod handover;

pub use component::Konnectivity;
pub use configuration::KonnectivityConfiguration;
