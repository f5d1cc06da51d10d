//! Recovery of etcd, restores and moves.

mod in_place;
mod recovery;
mod restore;
