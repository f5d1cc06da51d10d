//! Runs a supervisor or service, from its command line to its exit code.

pub(crate) mod command_line;
pub(crate) mod component;
pub(crate) mod configuration;
mod fatal;
pub(crate) mod identity;
mod install;
pub(crate) mod run;
