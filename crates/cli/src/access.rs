//! Connects to a hosted cluster as its administrator, and issues short-lived kubeconfigs.

mod administrator;
mod emergency;
mod port_forward;
mod request;
mod short_lived;

pub(crate) use administrator::{AdminKubeconfig, Administrator};
pub(crate) use request::{is_forbidden, request};
pub(crate) use short_lived::MIN_TTL;
