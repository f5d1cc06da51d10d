//! A control plane in a management cluster.

mod access;
mod control_plane;
mod error;
mod statusz;

pub use access::{
    Access, Connection, KubeconfigSource, ObjectName, ObjectNameError, describe as describe_kube_error,
};
pub use control_plane::HostedControlPlane;
pub use error::HostedError;
