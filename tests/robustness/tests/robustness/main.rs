//! The robustness suite: seeded fault plans against a real control plane. Needs root.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "tests fail by panicking and print their measurements"
)]

mod network;
mod seeds;
