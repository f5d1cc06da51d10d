//! A Kubernetes cluster on one machine, for trying the chart and for the hosted tests.
//!
//! Each node is a set of Linux namespaces with its own kubelet, containerd and kube-proxy. The
//! control plane is `pilothouse up`. The only change to the host's network is one port on
//! 127.0.0.1.

mod cgroups;
mod cluster;
mod command;
mod containerd;
mod control;
mod demo;
mod denials;
mod dns;
mod error;
mod hub;
mod images;
mod init;
mod layout;
mod leftovers;
mod machine;
mod network;
mod node;
mod node_configuration;
mod objects;
mod options;
mod pods;
mod policies;
mod record;
mod router;
mod specification;
mod unsupervised;
mod volume_disk;
mod volumes;
mod worker;

pub use cgroups::is_cgroup_v2;
pub use cluster::{ManagementCluster, NodeState};
pub use command::{CommandOutput, kubectl};
pub use demo::Demo;
pub use dns::resolves_kubernetes_service;
pub use error::{ClusterError, Result};
pub use images::{
    AGNHOST_IMAGE, CLOUD_CONTROLLER_MANAGER, ComponentVersions, KONNECTIVITY_TAG, SHELL_IMAGE, archives_in,
    shell_archives,
};
pub use init::run as run_init;
pub use layout::{Family, HOSTED_API, HUB_ADDRESS};
pub use leftovers::remove as remove_leftovers;
pub use options::{Binaries, NodeMonitor, Options, default_image_cache, user_directory};
pub use pods::ContainerProcess;
pub use volume_disk::WITHOUT_CGROUP_WRITEBACK;
pub use volumes::{VolumePool, recycle_volumes};
pub use worker::{Worker, WorkerOptions, values_for_workers};
