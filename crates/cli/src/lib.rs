//! The `pilothouse` command. Start with [`main`].
//!
//! | Module | Purpose |
//! |---|---|
//! | `command_line` | The arguments, the output and the exit codes |
//! | `commands` | The commands that work on both local and hosted control planes |
//! | `local` | `up`, the other commands for one machine, and `backup drill` |
//! | `status` | Access to a management cluster, and the status of a release |
//! | `access` | Admin access to a hosted cluster, and short-lived kubeconfigs |
//! | `backup`, `diagnose`, `download`, `join`, `restore` | The commands with these names |
//!
//! The crate is separate because it links the CA's code and the object stores, which no supervisor may.

mod access;
mod backup;
mod command_line;
mod commands;
mod diagnose;
pub mod download;
mod join;
pub mod local;
mod restore;
mod status;
mod stored_object;
mod terminal;

pub use command_line::main;
