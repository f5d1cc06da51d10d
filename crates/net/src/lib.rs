//! TLS, the HTTP server, health endpoints, the TCP proxy and access to the management API.

pub mod health;
pub mod http;
pub mod management_api;
pub mod proxy;
pub mod tls;
