//! Recovery from the permanent loss of a majority, and restore from a backup.
//!
//! The `recover` command writes a request to a member's volume. The supervisor of that member
//! validates the request with the planner, responds, and carries it out if it is confirmed.

mod build;
mod builder;
mod command;
mod credentials;
mod etcdutl;
mod files;
mod import;
mod in_place;
mod inspect;
mod monitor;
mod namespace;
mod private_etcd;
mod requests;
mod staged;
mod state;
mod steps;
mod view;

pub use command::{RecoverCommand, Snapshot};
pub use etcd_planner::recovery::DEFAULT_BUMP_REVISION;
pub(crate) use in_place::serve as serve_restores;
pub(crate) use monitor::monitor;
pub(crate) use staged::{restore_staged, unfinished_restore};
pub(crate) use state::Recovery;
pub(crate) use steps::{Advance, advance};
