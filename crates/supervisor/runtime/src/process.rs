//! Runs a supervisor or service, from its command line to its exit code.

pub(crate) mod command_line;
pub(crate) mod component;
mod fatal;
pub(crate) mod identity;
pub(crate) mod run;
