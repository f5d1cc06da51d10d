#![doc = include_str!("../README.md")]

mod accept;
mod addresses;
mod balancer;
mod descriptors;
mod failures;
mod forward;
mod gate;
mod monitor;
mod pool;
mod spares;
mod watch_handle;

pub use accept::accept_connections;
pub use addresses::{LookupError, Resolved, resolve_all};
pub use balancer::Balancer;
pub use forward::{keep_alive_slowly, serve};
pub use gate::{Clients, Gate, wake};
pub use monitor::{Backends, Proxy};
pub use pool::{BackendState, DisconnectAfter, Preference, Routing};
pub use watch_handle::ProxyWatch;
