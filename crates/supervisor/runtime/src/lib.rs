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
//! - [`records`]: shared state in a file or a ConfigMap, and the checks against it before a start.
//! - `context`: the handles, paths and error type that the other modules share.
//! - `credentials`: the certificates, keys and trust bundles that a process has loaded.
//! - `process`: the command line, and the sequence from the start to the exit code.
//! - `replicas`: coordination with other instances for restarts, hibernation and a pause.

pub mod channel;
pub mod config;
pub mod lifecycle;
pub mod probes;
pub mod records;

mod context;
mod credentials;
mod process;
mod replicas;

pub use context::error::RuntimeError;
pub use context::management::{Management, management_access};
pub use context::pod_events::PodEvents;
pub use context::replica_service::{InvalidReplicaService, ReplicaService, ResolveError};
pub use context::replicas::Replicas;
pub use context::{ChildBinary, Context, Credentials, Paths, RestartRequester};
pub use credentials::files::inputs::FileInput;
pub use lifecycle::memory_limit::container_memory_limit;
pub use probes::skew::report_skew;
pub use process::command_line::{
    ExtraCommand, FatalError, LaunchMode, NoExtraCommand, block_on, process_main, service_main,
    supervisor_main,
};
pub use process::component::{Service, SupervisedComponent};
pub use process::configuration::load_config;
pub use process::identity::instance_name;
pub use records::fence::{Fence, FenceCheck, StoredState, Switch, fence_file};
pub use records::settings::check::{NotAccepted, SettingsCheck};
pub use records::settings::owner::SettingsOwner;
pub use records::settings::writer::SettingsWriter;
pub use replicas::hibernation::{Activity, HIBERNATION_POLL_INTERVAL, Hibernation};
pub use replicas::pause::PauseOrder;
