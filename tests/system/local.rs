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

use test_harness::{LocalPlane, Phase, Rotation};

/// Matches a rotation that is in `phase`, and uses the key or CA with the number `key`.
fn at_phase(phase: Phase, key: u64) -> impl Fn(&Rotation) -> bool {
    move |rotation| rotation.phase == Some(phase) && rotation.key == key
}

/// The output of an instance and its children, from all starts.
fn log_of(plane: &LocalPlane, instance: &str) -> String {
    std::fs::read_to_string(plane.state_directory().join("instances").join(instance).join("log")).unwrap()
}
