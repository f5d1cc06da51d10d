//! Property tests of the planner on a simulated cluster, with crashes, lost volumes, partitions,
//! interrupted joins and removed members.
//!
//! `etcd` models etcd, `supervisor` and `scaling` drive the real planner, `world` holds the faults
//! and invariants, and `history` generates the cases. `disks` adds slow disks. `faults` is the table
//! of faults for the health decision.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "test code: a broken expectation is a failed test"
)]

mod disks;
mod etcd;
mod faults;
mod history;
#[path = "../../src/proptest_config.rs"]
mod proptest_config;
mod scaling;
mod supervisor;
mod world;
