//! The process runtime of every supervisor and service: command line, logging, certificates, health
//! endpoints, coordinated restarts and exit code.
//!
//! A binary implements [`SupervisedComponent`] or [`Service`] and calls [`supervisor_main`] or
//! [`service_main`].
//!
//! - [`channel`]: the connection between `pilothouse restore` and an instance.
//! - [`config`]: the types, defaults and validation of all settings.
//! - [`lifecycle`]: the state machine for one child, and its driver.
//! - [`probes`]: preflight checks and health probes of the upstream components.
//! - [`store`]: small records in a file or a ConfigMap.

pub mod channel;
pub mod config;
pub mod lifecycle;
pub mod probes;
pub mod store;

mod child;
mod command_line;
mod component;
mod context;
mod error;
mod fence;
mod files;
mod hibernation;
mod loaded;
mod management;
mod memory_limit;
mod no_proxy;
mod pause;
mod pod_events;
mod replica_service;
mod restart;
mod run;
mod settings;
mod settings_check;
mod settings_owner;
mod settings_writer;
mod skew;
mod trust_mirror;

pub use command_line::{
    ExtraCommand, FatalError, NoExtraCommand, block_on, load_config, process_main, service_main,
    supervisor_main,
};
pub use component::{Service, SupervisedComponent};
pub use context::{ChildBinary, Context, Credentials, Paths, RestartRequester};
pub use error::RuntimeError;
pub use fence::{Fence, RESTORE_FENCE, fence_file};
pub use files::inputs::FileInput;
pub use hibernation::{Activity, HIBERNATION_POLL_INTERVAL, Hibernation};
pub use management::Management;
pub use memory_limit::container_memory_limit;
pub use pause::PauseOrder;
pub use pod_events::PodEvents;
pub use replica_service::{InvalidReplicaService, ReplicaService, ResolveError};
pub use restart::peers::Replicas;
pub use settings::{instance_name, management_access};
pub use settings_check::{NotAccepted, SettingsCheck};
pub use settings_owner::SettingsOwner;
pub use settings_writer::SettingsWriter;
pub use skew::report_skew;
