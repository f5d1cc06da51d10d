//! Supervision of kube-controller-manager, kube-scheduler and any cloud-controller-manager.
//!
//! The child starts once the API servers are ready and at least as new as the child. After the
//! child exits, the supervisor releases its leader Lease. If the supervisor dies too, a standby's
//! supervisor releases it.

mod api_server;
pub(crate) mod backend;
mod component;
mod configuration;
mod denial;
mod health;
mod kind;
mod leadership;
mod lease;
pub(crate) mod proxy;
mod restore;
mod scheduler;
mod scheduler_configuration;
mod shutdown;
mod standby;
mod takeover;

pub use component::Controller;
pub use configuration::ControllerConfiguration;
pub use kind::Kind;
