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

use std::time::Duration;

use test_harness::{LocalPlane, eventually};

/// Whether a rotation has ended with `key` as the only key, or CA, of `key_set`.
async fn is_rotated(plane: &LocalPlane, key_set: &str, key: u64) -> bool {
    plane.rotations().await.get(key_set).is_some_and(|it| it.key == key && !it.in_progress)
}

async fn until_rotated(plane: &LocalPlane, key_set: &str, key: u64, timeout: Duration) {
    eventually(&format!("the rotation of {key_set} to number {key} ends"), timeout, async || {
        if is_rotated(plane, key_set, key).await { Ok(()) } else { Err(plane.rotations().await) }
    })
    .await;
}

/// The output of an instance and its children, from all starts.
fn log_of(plane: &LocalPlane, instance: &str) -> String {
    std::fs::read_to_string(plane.state_directory().join("instances").join(instance).join("log")).unwrap()
}
