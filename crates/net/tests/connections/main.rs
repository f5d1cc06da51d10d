//! Tests of TLS clients and the HTTP server, with real connections.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests may panic and write files directly"
)]

mod handshake;
mod limits;
