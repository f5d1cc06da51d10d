//! Checks before an upstream component starts: the binary's version and flags, the listen port, and
//! disk space for configuration files.

mod binary;
mod disk_space;
mod error;
mod port;
mod stderr;
mod validate;

pub use binary::{UpstreamBinary, Validated, VersionOutput};
pub use disk_space::retry_while_disk_full;
pub use error::BinaryError;
pub use port::{local_address, wait_for_port};
