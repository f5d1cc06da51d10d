//! Supervision of kube-apiserver.
//!
//! The child starts once etcd has a quorum and the version skew rules allow it. An etcd outage
//! never fails its liveness. Its drain is cut short if etcd has no quorum.

mod admission;
mod adopted;
mod audit_policy;
mod child;
mod component;
mod config_files;
mod configuration;
mod deprecated_apis;
mod direct_hosts;
mod drain;
mod egress;
mod etcd_access;
pub(crate) mod etcd_proxy;
mod etcd_read;
mod etcd_space;
mod external_etcd;
mod first_start;
mod flags;
mod flow_control;
pub(crate) mod health;
mod hibernation;
mod key_scan;
mod kms;
mod metrics;
mod missing_keys;
mod mode;
mod node_proxy;
mod outdated_encryption;
mod recorded_settings;
mod reload;
mod upgrade;

pub use component::Apiserver;
pub use configuration::ApiserverConfiguration;
pub use mode::Mode;
