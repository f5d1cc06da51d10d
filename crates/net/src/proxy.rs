#![doc = include_str!("proxy/README.md")]

mod accept;
mod addresses;
mod balancer;
mod client_hello;
mod descriptors;
mod forward;
mod gate;
mod loopback;
mod monitor;
mod pool;
mod probe_log;
mod routing;
mod usage;
mod watch_handle;

pub use accept::accept_connections;
pub use addresses::{LookupError, Resolved, resolve_all};
pub use balancer::Balancer;
pub use descriptors::{REMEDY as DESCRIPTOR_REMEDY, permits, public_permits};
pub use forward::{connect_standing, keep_alive_slowly, serve};
pub use gate::{Clients, Gate, relay, wake};
pub use loopback::Proxy;
pub use monitor::{Backends, Monitor};
pub use pool::{LEADER_WAIT, PROMPT_WITHIN};
pub use routing::{BackendState, Preference, Routing};
pub use usage::Usage;
pub use watch_handle::ProxyWatch;
