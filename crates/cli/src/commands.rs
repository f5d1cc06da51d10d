//! The commands that work on both local and hosted control planes. [`Target`] stands for either.

mod env;
mod error;
mod list;
mod logs;
mod rotate;
mod target;
mod wait;

pub use error::CommandError;
pub use list::{Summary, list_hosted, list_local, list_table};
pub use target::{Observer, Target};
