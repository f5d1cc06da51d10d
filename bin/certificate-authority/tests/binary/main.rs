//! Tests of the certificate-authority binary.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "tests may panic and corrupt files"
)]

mod help;
mod process;
