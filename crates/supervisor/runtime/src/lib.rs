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
//! - `credentials`: the certificates, keys and trust bundles that a process has loaded.
//! - `process`: the command line, and the sequence from the start to the exit code.
//! - `replicas`: coordination with other instances for restarts, hibernation and a pause.

pub mod channel;
pub mod config;
pub mod lifecycle;
pub mod probes;
pub mod records;

mod credentials;
mod process;
mod replicas;

pub use credentials::files::inputs::FileInput;
pub use lifecycle::memory_limit::container_memory_limit;
pub use probes::skew::report_skew;
pub use process::command_line::{
    ExtraCommand, FatalError, NoExtraCommand, block_on, load_config, process_main, service_main,
    supervisor_main,
};
pub use process::component::{Service, SupervisedComponent};
pub use process::context::{ChildBinary, Context, Credentials, Paths, RestartRequester};
pub use process::error::RuntimeError;
pub use process::identity::{instance_name, management_access};
pub use process::management::Management;
pub use process::pod_events::PodEvents;
pub use records::fence::{Fence, FenceCheck, StoredState, Switch, fence_file};
pub use records::settings::check::{NotAccepted, SettingsCheck};
pub use records::settings::owner::SettingsOwner;
pub use records::settings::writer::SettingsWriter;
pub use replicas::hibernation::{Activity, HIBERNATION_POLL_INTERVAL, Hibernation};
pub use replicas::pause::PauseOrder;
pub use replicas::restart::peers::Replicas;
pub use replicas::service::{InvalidReplicaService, ReplicaService, ResolveError};
