//! Continuous backup of etcd to an object store, and its download for a restore.
//!
//! - [`store`]: the format of backups, and access to the object store.
//! - [`service`]: the etcd-backup service, which writes them.
//! - [`restore`]: the download of a backup onto an etcd member's volume.
//!
//! The crate is separate so that no supervisor links an object store or age.

pub mod restore;
pub mod service;
pub mod store;
