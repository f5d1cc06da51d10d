//! Connects to a hosted cluster as its administrator, and issues short-lived kubeconfigs.

mod administrator;
mod emergency;
mod error;
mod port_forward;
mod short_lived;

pub use administrator::{AdminKubeconfig, Administrator};
pub use error::{AccessError, request};
pub use short_lived::MIN_TTL;
