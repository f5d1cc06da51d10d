//! Flags, configuration files and version skew rules of the upstream components. No I/O.
//!
//! Each component has a function that renders its arguments from typed inputs and merges the user's
//! extra arguments. Flags that the supervisor depends on are reserved.

mod apiserver;
mod argument;
mod authentication;
mod cipher_suites;
mod client_go;
mod cloud_controller_manager;
mod compaction;
mod controller_manager;
mod disabled_gates;
mod encryption;
mod etcd;
mod etcd_environment;
mod extra_arguments;
mod feature_gates;
mod konnectivity;
mod leader_elected;
mod reserved;
mod scheduler;
pub mod skew;
mod version;

pub use apiserver::{ApiserverFlags, ServiceAccountFiles, etcd_prefix, kube_apiserver};
pub use argument::{ArgumentError, Flag, entries as flag_entries, flag_value, parse as parse_flags};
pub use authentication::authentication_configuration;
pub use cipher_suites::{CIPHER_FLAGS, check_cipher_suites, with_ecdsa_suites};
pub use client_go::client_go_environment;
pub use cloud_controller_manager::{CloudControllerManagerFlags, cloud_controller_manager};
pub use compaction::check_compaction;
pub use controller_manager::{ControllerManagerFlags, kube_controller_manager};
pub use disabled_gates::DisabledGate;
pub use encryption::{
    EncryptionKey, EncryptionKeyError, EncryptionSettings, KmsPlugin, encryption_configuration,
    encryption_keys,
};
pub use etcd::{EtcdFlags, InitialClusterState, TlsServerFiles, etcd};
pub use etcd_environment::{EtcdCommand, with_etcd_environment};
pub use extra_arguments::{check_extra_arguments, reserved_flags};
pub use konnectivity::{KonnectivityFlags, konnectivity_server};
pub use leader_elected::{LeaderElectedFlags, RequestHeader};
pub use reserved::{Launcher, Reservation};
pub use scheduler::{SchedulerFlags, kube_scheduler};
pub use version::{EtcdVersion, KubernetesVersion, Release, Stage, VersionError};
