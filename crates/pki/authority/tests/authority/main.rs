//! Integration tests of the certificate-authority server.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "tests may panic and corrupt files"
)]

mod api;
mod embedded;
mod fixture;
mod renewer;
mod state_directory;
