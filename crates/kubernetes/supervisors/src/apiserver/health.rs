//! The health and the load of kube-apiserver. `probes` drives the `decision`, and `requests` does its I/O.

pub(crate) mod decision;
pub(crate) mod drain;
pub(crate) mod flow_control;
pub(crate) mod probes;
pub(crate) mod requests;
