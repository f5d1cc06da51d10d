//! How an API server and its supervisor reach etcd.

pub(crate) mod access;
pub(crate) mod denial;
pub(crate) mod external;
pub(crate) mod members;
pub(crate) mod overrides;
pub(crate) mod read;
mod socket;
