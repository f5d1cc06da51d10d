//! Connects to a hosted cluster as its administrator, and issues short-lived kubeconfigs.

mod administrator;
mod emergency;
mod error;
mod port_forward;
mod short_lived;

pub(crate) use administrator::{AdminKubeconfig, Administrator};
pub(crate) use error::{AccessError, request};
pub(crate) use short_lived::MIN_TTL;
