//! The commands of pilothouse.

pub mod access;
pub mod backup;
mod command_line;
pub mod commands;
pub mod diagnose;
pub mod download;
pub mod join;
pub mod local;
pub mod status;

pub use command_line::main;
