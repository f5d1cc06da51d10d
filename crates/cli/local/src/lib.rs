//! Runs a control plane on one machine. This crate implements `pilothouse up` and related commands.
//!
//! It takes the place of the kubelet: it starts, probes and restarts the supervisors. It also
//! proxies the API servers and stores the settings in a state directory.

mod admin_kubeconfig;
mod api_settings;
mod background;
mod backup_settings;
mod caller_tokens;
mod cluster_name;
mod command_lines;
mod components;
mod display;
mod down;
mod drill;
mod import;
mod leftovers;
mod log_files;
mod node_credentials;
mod node_settings;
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
mod seed_flags;
mod settings;
mod shell;
mod state_directory;
mod status;
mod up;
mod views;

pub use admin_kubeconfig::authority_client;
pub use api_settings::{ApiSettings, RequestedApi};
pub use background::{Daemon, DaemonError, start_in_background};
pub use backup_settings::{BackupSettings, RequestedBackup};
pub use cluster_name::{ClusterName, DEFAULT_NAME, NameError};
pub use components::ComponentError;
pub use display::Display;
pub use down::{DownError, down};
pub use drill::{Drill, DrillError, DrillReport};
pub use log_files::{LogError, LogRequest, print_logs};
pub use node_credentials::{NodeError, NodeRequest, node_credentials, node_files};
pub use paths::{SELF, StatePaths};
pub use pid_file::PidFile;
pub use plan::{Instance, Plan, RunOptions};
pub use port_check::PortError;
pub use ports::{PortBlock, PortUse};
pub use prepare::{PrepareError, Prepared, UpRequest, prepare, validate_and_download};
pub use revoke::{RevokeError, revoke_admin_kubeconfigs};
pub use rotate::{RotateError, rotate};
pub use seed::{Seed, SeedError};
pub use seed_flags::RestoreArguments;
pub use settings::{OrNone, Requested, Settings, SettingsError};
pub use shell::{shell_exports, shell_quote};
pub use state_directory::{FORMAT_VERSION, Manifest, StateDirectory, StateError, read_manifest};
pub use status::collect_status;
pub use up::{UpError, up};
