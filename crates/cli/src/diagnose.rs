//! Implements `pilothouse diagnose`: collects the status, Events and logs of a control plane into
//! one archive that can be attached to a bug report.
//!
//! Two layers keep secrets out. The collectors read a fixed list of sources, which includes no
//! Secret, key file or etcd data. [`Archive`] then redacts everything that is added to it.

mod archive;
mod hosted;
mod local;
mod log_tail;
mod redact;

pub(crate) use archive::Archive;
pub(crate) use hosted::collect_hosted;
pub(crate) use local::collect_local;
