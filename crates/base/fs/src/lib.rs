//! Crash-safe file writes, permission checks, file locks and change notifications.
//!
//! Files are replaced atomically and synced to disk. All file I/O in this crate is blocking. Other
//! crates write files only through this one, except for logs and the termination message.

mod error;
mod executable;
mod identity;
mod lock;
mod mounts;
mod read;
mod staging;
mod swap;
mod text;
mod watch;
mod write;

pub use error::FileError;
pub use executable::install_running_binary;
pub use identity::FileIdentity;
pub use lock::FileLock;
pub use mounts::is_on_root_mount;
pub use read::{ensure_private, read_limited, read_mounted_secret, read_private};
pub use swap::{create_directory_once, replace_directory};
pub use text::{NotText, lossy_text, shell_quote, text};
pub use watch::{FileChanges, watch_files};
pub use write::{
    copy_private, create_private_directory, prepare_volume_directory, remove_file, write_private,
    write_public,
};
