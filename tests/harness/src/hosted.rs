//! Control planes in Pods.
//!
//! A tenant with the `admin` role in one namespace installs the chart on a management cluster.
//! The kubelets, containerd, kube-proxy, the CNI plugins and Helm are real.

pub mod cluster_api;
pub mod csi;
pub mod gateway;
pub mod gitops;
pub mod node_failure;
pub mod node_options;

mod api;
mod changes;
mod faults;
mod helm;
mod inspect;
mod moving;
mod objects;
mod packet_loss;
mod plane;
mod pods;
mod release;
mod rotation;
mod setup;
mod sharing;
mod status;
mod takeover;
mod tenant;
mod test_nodes;
mod upgrade;
mod workers;

pub use api::{HostedApi, Location, api_server_metrics};
pub use faults::{disk_of, kill_whole_container};
pub use helm::{Helm, HelmOutput, chart};
pub use inspect::{COMPONENTS, HostedPlane, node_of};
pub use moving::Move;
pub use packet_loss::PacketLoss;
pub use pods::{PodView, pod_view, pod_views};
pub use release::Release;
pub use rotation::{create_secrets, read_secrets, rotation_value, until_rotated};
pub use setup::{with_release, with_release_on};
pub use sharing::delete_namespace;
pub use takeover::Takeover;
pub use tenant::Tenant;
pub use test_nodes::{TestNodes, helm_3_binary, helm_binary, older_clusters, upgrade_versions};
pub use upgrade::{Upgrade, etcd_version, kubernetes_version, series};
pub use workers::{
    WORKER_TIMEOUT, Workers, samples, upstream_tests, with_workers, with_workers_of, worker_tools,
};
