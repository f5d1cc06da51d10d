#![doc = include_str!("../README.md")]

mod addresses;
mod descriptors;
mod failures;
mod forward;
mod monitor;
mod pool;
mod watch_handle;

pub use addresses::{Resolved, resolve_all};
pub use forward::serve;
pub use monitor::{Backends, Proxy};
pub use pool::{BackendState, DisconnectAfter, Preference, Routing};
pub use watch_handle::ProxyWatch;
