//! How an API server and its supervisor reach etcd.

pub(crate) mod access;
pub(crate) mod denial;
pub(crate) mod external;
pub(crate) mod proxy;
pub(crate) mod read;
