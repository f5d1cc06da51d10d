//! End-to-end tests of a control plane on one machine, with the real upstream binaries.
//!
//! Run them with `cargo xtask test --suite e2e`. Tests that repeat a fault use a small round count
//! unless `PILOTHOUSE_ROUNDS` is set to `full` or to a number.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "tests fail by panicking and print their measurements"
)]

mod authority_in_cluster;
mod bad_input;
mod ca_rotation;
mod certificates;
mod changes;
mod clock;
mod cloud_controller_manager;
mod commands;
mod crash_recovery;
mod detach;
mod disruption;
mod endpoints;
mod etcd;
mod etcd_leader;
mod etcd_recover;
mod external_etcd;
mod failover;
mod false_alarms;
mod first_start;
mod full_disk;
mod hibernation;
mod hosted_objects;
mod import;
mod join;
mod key_rotation;
mod keys;
mod large_responses;
mod leader_election;
mod low_power;
mod operator_errors;
mod own_ca;
mod preflight;
mod probes;
mod real_size;
mod restore;
mod security;
mod settings;
mod standalone;
mod stop;
mod supervisors_in_cluster;
mod trust;
mod upgrade;
mod without_root;
