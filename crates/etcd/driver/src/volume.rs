//! The member's volume: etcd's data directory and the files that the supervisor stores next to it.

mod crash_history;
mod files;
mod flush;
mod interruption;
mod lock;
mod quarantine;

pub(crate) use crash_history::{CrashHistory, is_crash};
pub(crate) use files::{
    DATABASE, LOG_SEGMENT_BYTES, MIB, MIN_FREE_BYTES, VolumeError, VolumeFiles, WORKING_BYTES, exists,
    io_error, remove_directory, remove_files,
};
pub(crate) use lock::acquire_lock;
pub(crate) use quarantine::{ABANDONED, RECOVERED};
