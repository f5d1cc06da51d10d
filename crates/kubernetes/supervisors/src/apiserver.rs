//! Supervision of kube-apiserver.
//!
//! The child starts once etcd has a quorum and the version skew rules allow it. An etcd outage
//! never fails its liveness. Its drain is cut short if etcd has no quorum.

mod adopted;
mod child;
mod component;
mod configuration;
mod deprecated_apis;
mod egress;
pub(crate) mod etcd;
pub(crate) mod health;
mod hibernation;
mod issuers;
mod keys;
mod metrics;
mod mode;
mod node_proxy;
mod start;

pub use component::Apiserver;
pub use configuration::ApiserverConfiguration;
pub use mode::Mode;
