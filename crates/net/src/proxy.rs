#![doc = include_str!("proxy/README.md")]

mod accept;
mod addresses;
mod balancer;
mod client_hello;
mod descriptors;
mod failures;
mod forward;
mod gate;
mod monitor;
mod pace;
mod pool;
mod spares;
mod watch_handle;

pub use accept::accept_connections;
pub use addresses::{LookupError, Resolved, resolve_all};
pub use balancer::Balancer;
pub use descriptors::public_permits;
pub use forward::{keep_alive_slowly, serve};
pub use gate::{Clients, Gate, relay, wake};
pub use monitor::{Backends, Proxy};
pub use pool::{BackendState, DisconnectAfter, Preference, Routing};
pub use watch_handle::ProxyWatch;
