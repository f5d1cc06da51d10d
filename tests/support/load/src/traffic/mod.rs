//! The clients, watches and probes that talk to the API server. They record events for `model`.

mod client;
mod connection;
mod controller_probe;
mod credentials;
mod failure;
mod leases;
mod ledger;
mod numbered_object;
mod read_back;
mod recorder;
mod retries;
mod server;
mod stall_meter;
mod watch_stream;
mod watcher;

pub(crate) use client::{Client, ClientContext};
pub(crate) use controller_probe::{ControllerProbe, ProbeObject};
pub(crate) use failure::Failure;
pub use failure::SHUTTING_DOWN;
pub(crate) use leases::follow_lease;
pub(crate) use ledger::Ledger;
pub(crate) use numbered_object::Collection;
pub(crate) use read_back::Checker;
pub(crate) use recorder::Recorder;
pub(crate) use server::Server;
pub use server::ServerError;
pub(crate) use stall_meter::start_stall_meter;
pub(crate) use watcher::Watcher;
