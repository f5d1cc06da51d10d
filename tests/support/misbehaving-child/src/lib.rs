//! The command lines and the health protocol of the misbehaving child and the test supervisor.

mod file_exists;
mod health;
mod misbehavior;

pub use file_exists::until_exists;
pub use health::{probe, serve};
pub use misbehavior::{Misbehavior, SupervisorArguments};
