//! Tests with real processes.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "clippy does not treat the helpers of an integration test as test code"
)]

mod hostname;
mod spawning;
