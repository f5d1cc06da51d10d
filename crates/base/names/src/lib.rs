//! Component descriptors, names, ports, paths and durations that the chart, the supervisors, the
//! CLI and the tests must agree on. No I/O.

pub mod bindings;
pub mod component;
mod dns_label;
pub mod environment;
pub mod files;
pub mod images;
pub mod labels;
pub mod objects;
pub mod ports;
mod resource_name;
pub mod restore;
pub mod scheduler;
mod serving;
pub mod timings;

pub use component::{Component, Descriptor, ShutdownStage};
pub use dns_label::is_dns_label;
pub use objects::ReleaseObjects;
pub use resource_name::{InvalidResourceName, ResourceName};
pub use serving::Serving;

/// kube-apiserver's default for `--etcd-prefix`.
pub const DEFAULT_ETCD_PREFIX: &str = "/registry";
