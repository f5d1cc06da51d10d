//! Runs a supervisor or service, from its command line to its exit code.

pub(crate) mod command_line;
pub(crate) mod component;
pub(crate) mod context;
pub(crate) mod error;
pub(crate) mod identity;
pub(crate) mod management;
pub(crate) mod pod_events;
pub(crate) mod run;
