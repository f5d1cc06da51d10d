//! Collects the status of a control plane in a management cluster, using the user's kubeconfig.
//!
//! Each Pod's `/statusz` is read through port forwarding. Kubernetes objects explain the Pods that do
//! not respond. All access is read-only.

mod access;
mod control_plane;
mod error;
mod rows;
mod statusz;

pub use access::{
    Access, Connection, KubeconfigSource, ObjectName, ObjectNameError, describe as describe_kube_error,
};
pub use control_plane::HostedControlPlane;
pub use error::HostedError;
pub use rows::main_container;
