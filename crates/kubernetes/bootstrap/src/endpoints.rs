//! The addresses at which Pods and nodes reach the control plane.

pub(crate) mod advertised;
pub(crate) mod objects;
pub(crate) mod routes;
pub(crate) mod source;
