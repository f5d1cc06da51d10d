//! Child process management for supervisors: spawning with a death signal, waiting and signaling
//! through pidfds, reaping orphans and handling stop signals.
//!
//! A process that calls [`InstalledSignals::listen`] must start *all* its children with [`Spawn`]
//! or [`capture()`]. Any other child is treated as an orphan.
#![allow(unsafe_code, reason = "fork, prctl, namespaces, signal handlers and pidfds have no safe API")]

mod before_exec;
mod capture;
mod child;
mod file_capabilities;
mod identity;
mod name_service;
mod orphans;
mod pidfd;
mod relay;
mod signals;
mod spawn;

pub use capture::{CaptureError, Captured, capture};
pub use child::{Child, WaitError};
pub use identity::{IdentityError, ProcessHandle, ProcessIdentity, cpu_time, is_runnable};
pub use name_service::use_builtin_name_services;
pub use nix::sys::signal::Signal;
pub use orphans::kill_orphans;
pub use pidfd::ChildExit;
pub use relay::Relay;
pub use signals::{InstalledSignals, SignalError, Signals};
pub use spawn::{Output, Spawn, SpawnError, environment_variables};
