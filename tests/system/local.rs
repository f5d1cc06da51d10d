//! End-to-end tests of a control plane on one machine, with the real upstream binaries.
//!
//! Run them with `cargo xtask test --suite local`. Tests that repeat a fault use a small round count
//! unless `PILOTHOUSE_ROUNDS` is set to `full` or to a number.

mod authority_in_cluster;
mod backup;
mod controllers;
mod etcd;
mod explorer;
mod health;
mod input;
mod keys;
mod lifecycle;
mod standalone;
mod supervisors_in_cluster;
mod workers;
