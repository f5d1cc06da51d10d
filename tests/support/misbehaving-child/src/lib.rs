//! How tests call the misbehaving child, what it writes down, and how its health is asked for.
//! Refuses to be part of any product.

mod file_exists;
mod health;
mod misbehaviour;

pub use file_exists::until_exists;
pub use health::{ask, serve};
pub use misbehaviour::{Misbehaviour, SupervisorArguments};
