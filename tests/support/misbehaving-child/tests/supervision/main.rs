//! Tests the lifecycle driver with real processes. Tests wait for conditions and never sleep.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "clippy does not treat the helpers of an integration test as test code"
)]

mod death_signal;
mod exit_codes;
mod harness;
mod health;
mod orphans;
mod pid_1;
mod restarts;
mod stops;
