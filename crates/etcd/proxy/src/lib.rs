//! Forwards the gRPC calls of an API server from a Unix socket to etcd's members
//! (`docs/design/etcd-proxy.md`).
//!
//! `server` accepts the calls, and `call` forwards each to the member that `route` chooses. A `link` holds the
//! connections to one member, and `members` probes all of them.

mod call;
mod connection;
mod copy;
mod grpc;
mod lane;
mod link;
mod members;
mod probe;
mod proxy;
pub mod route;
mod router;
mod server;

pub use connection::ConnectionError;
pub use grpc::Status;
pub use members::Endpoint;
pub use probe::{Confirmed, ProbeError};
pub use proxy::{Proxy, ProxyHandle, Settings};

#[cfg(test)]
mod tests;
