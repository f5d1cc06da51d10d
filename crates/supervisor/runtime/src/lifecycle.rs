#![doc = include_str!("lifecycle/README.md")]

pub(crate) mod child;
mod driver;
mod exit;
mod last_error;
mod machine;
pub(crate) mod memory_limit;
pub(crate) mod no_proxy;
mod supervised;
mod timings;

pub use base_process::ChildExit;
pub use driver::{Configuration, ExitReport, run};
pub(crate) use exit::EXIT_CODE_INTERRUPTED;
pub use exit::{CleanExits, EXIT_CODE_CONFIG};
pub use last_error::LastError;
pub use supervised::{ChildCommand, Health, PrepareError, RestartCheck, Supervised};
pub use timings::Timings;

pub use crate::context::RestartReason;
