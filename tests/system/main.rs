//! The tests that run real binaries. Each top-level module except `scenarios` is a suite of
//! `cargo xtask test`.
#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "tests fail by panicking, print their measurements and write files that are not secret"
)]

#[cfg(feature = "all-suites")]
mod chart;
#[cfg(feature = "all-suites")]
mod hosted;
#[cfg(feature = "all-suites")]
mod local;
#[cfg(feature = "all-suites")]
mod release;
#[cfg(feature = "all-suites")]
mod scenarios;
mod smoke;
