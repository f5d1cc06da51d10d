//! Continuous backup of etcd to an object store, and its download for a restore.

pub mod restore;
pub mod service;
pub mod store;
