//! The process runtime of every supervisor and service: command line, logging, certificates, health
//! endpoints, coordinated restarts and exit code.
//!
//! A binary implements [`SupervisedComponent`] or [`Service`] and calls [`supervisor_main`] or
//! [`service_main`].

mod api_server_arguments;
mod arguments;
mod child;
mod command_line;
mod context;
mod error;
mod fence;
mod hibernation;
mod loaded;
mod memory_limit;
mod no_proxy;
mod pod_events;
mod replica_service;
mod restart;
mod run;
mod trust_mirror;

pub use api_server_arguments::{ApiServerReplicaArguments, VersionRecordArguments};
pub use arguments::{CommonArguments, SupervisionArguments};
pub use command_line::{
    ExtraCommand, FatalError, NoExtraCommand, Service, SupervisedComponent, block_on, process_main,
    service_main, service_main_with, supervisor_main, supervisor_main_with,
};
pub use context::{ChildBinary, Context, Credentials, Management, Paths, RestartRequester};
pub use error::RuntimeError;
pub use fence::Fence;
pub use hibernation::{Activity, HIBERNATION_POLL_INTERVAL, Hibernation, HibernationArguments};
pub use pod_events::PodEvents;
pub use replica_service::{InvalidReplicaService, ReplicaService, ResolveError};
pub use restart::peers::Replicas;
