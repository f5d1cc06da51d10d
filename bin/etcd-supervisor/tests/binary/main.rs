//! Tests of the etcd-supervisor binary.
#![allow(clippy::expect_used, clippy::panic, clippy::unwrap_used, reason = "a test may panic")]

mod help;
mod recover;
