//! The health of kube-apiserver: one decision, the driver that sends its probes, and the driver's I/O.

pub(crate) mod decision;
pub(crate) mod probes;
pub(crate) mod requests;
