//! The harness of the system tests and benchmarks (`docs/design/builds-and-tests.md#harness`).
//!
//! A test runs Pilothouse in one of three ways: as a [`LocalPlane`], as a [`hosted::HostedPlane`], or
//! as one process. The first two implement [`Plane`], which takes a [`Change`] or a [`Fault`]. The
//! [`explorer`] combines these at random.
//!
//! Everything runs the real binaries in `PILOTHOUSE_COMPONENTS` and `PILOTHOUSE_BINARIES`.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "tests fail by panicking and print their measurements"
)]

pub mod chart;
pub mod explorer;
pub mod hosted;
pub mod remedy;
pub mod shell;

mod archive;
mod backups;
mod build;
mod cgroup;
mod change;
mod child;
mod disk;
mod environment;
mod etcd;
mod evidence;
mod fault;
mod frozen;
mod kubeadm;
mod kubernetes;
mod lease_history;
mod leftovers;
mod listener;
mod load;
mod local;
mod logs;
mod manual;
mod milliseconds;
mod minio;
mod namespaces;
mod network;
mod nobody;
mod packets;
mod permissions;
mod plain_etcd;
mod plane;
mod ports;
mod process;
mod process_clock;
mod recording;
mod registry;
mod replica;
mod rounds;
mod size;
mod slow_disk;
mod status;
mod store_server;
mod tls_secrets;
mod upstream_calls;
mod wait;
mod writer;

pub use archive::unpack;
pub use backups::Backups;
pub use base_status::BackupStatus;
pub use build::Build;
pub use cgroup::CpuLimit;
pub use change::{Change, Values, values};
pub use child::{ChildPort, open_process};
pub use disk::{Disk, FullDisk, delete_directory};
pub use environment::{
    binary, binary_for, component, components, fake_clock, kine, next_components, node_tool,
    older_components, older_etcd, postgresql_tool, worker_tool,
};
pub use etcd::{EtcdCredentials, EtcdMember, check_encrypted_with, stored_objects};
pub use evidence::{Credentials, create_secret, create_token, has_secret};
pub use fault::{Fault, Place, Role, Target};
pub use frozen::Frozen;
pub use kubeadm::KubeadmControlPlane;
pub use kubernetes::{block_admin_binding, client, create_namespace, lease_holder};
pub use lease_history::{LeaseHistory, LeaseTerm};
pub use leftovers::{assert_no_processes_left, processes_of};
pub use listener::Listener;
pub use load::{
    Load, assert_controllers_resumed, assert_leader_crash, assert_no_delays, assert_no_disruption,
    assert_no_failures, assert_planned_etcd_change,
};
pub use local::{
    LocalPlane, NetworkFault, PacketDelay, SMALLEST, START_TIMEOUT, SmallVolume, in_own_namespaces,
    pilothouse,
};
pub use logs::{Outage, without_warnings, without_warnings_except};
pub use manual::{manual_block, manual_blocks, repository_root};
pub use minio::Minio;
pub use namespaces::{reexec_in_namespaces, shell};
pub use network::{Address, Endpoint, NetworkNamespace};
pub use nobody::Nobody;
pub use packets::nft_drop_rule;
pub use permissions::{Permission, kubeconfig_permission, metrics_client_permission, permissions_of};
pub use plain_etcd::PlainEtcd;
pub use plane::{Admin, CHANGE_TIMEOUT, Plane, SETTLE_TIMEOUT, Settled, rotation_argument};
pub use ports::free_port;
pub use process::{Process, kill_if_running, output_of, send_signal};
pub use process_clock::ProcessClock;
pub use registry::Registry;
pub use replica::Replica;
pub use rounds::rounds;
pub use size::{fill_etcd, memory_mib};
pub use slow_disk::SlowDisk;
pub use status::{Health, Instance, Phase, Rotation, RowState, Status, Verdict, status_rows};
pub use store_server::StoreServer;
pub use tls_secrets::{TestCa, TlsSecret};
pub use upstream_calls::UpstreamCalls;
pub use wait::{eventually, median, with_slow_polling};
pub use writer::{FailedWrite, Report, Writer};
