//! Recovery of etcd, restores and moves.

mod recovery;
mod restore;
