//! Runs a control plane on one machine, for `pilothouse up` and related commands.
//!
//! `up` takes the place of the kubelet: it starts, probes and restarts the supervisors. It also
//! proxies the API servers and stores the settings in a state directory.

mod admin_kubeconfig;
mod background;
mod caller_tokens;
mod cluster_name;
mod components;
mod display;
mod down;
mod drill;
mod health;
mod instance_values;
mod leftovers;
mod log_files;
mod manifest;
mod node_credentials;
mod paths;
mod pid_file;
mod plan;
mod port_check;
mod ports;
mod prepare;
mod probes;
mod restart_policy;
mod revoke;
mod rotate;
mod runner;
mod seed;
mod settings_record;
mod shell;
mod state_directory;
mod status;
mod stores;
mod up;
mod values;
mod views;

pub use admin_kubeconfig::authority_client;
pub use background::{Daemon, DaemonError, start_in_background};
pub use cluster_name::{ClusterName, DEFAULT_NAME, NameError};
pub use components::ComponentError;
pub use display::Display;
pub use down::{DownError, down};
pub use drill::{Drill, DrillError, DrillReport};
pub use health::control_plane_status;
pub use log_files::{LogError, LogRequest, print_logs};
pub use manifest::{FORMAT_VERSION, Manifest, Settings};
pub use node_credentials::{NodeError, NodeRequest, node_credentials, node_files};
pub use paths::{SELF, StatePaths};
pub use pid_file::PidFile;
pub use plan::{Instance, Plan};
pub use port_check::PortError;
pub use ports::{PortBlock, PortUse};
pub use prepare::{PrepareError, Prepared, UpRequest, dry_run, prepare, validate_and_download};
pub use revoke::{RevokeError, revoke_admin_kubeconfigs};
pub use rotate::{RotateError, desired_keys, rotate};
pub use seed::SeedError;
pub use shell::{shell_exports, shell_quote};
pub use state_directory::{StateDirectory, StateError, read_manifest, state_root};
pub use status::collect_status;
pub use up::{UpError, up};
pub use values::ADVERTISED;
