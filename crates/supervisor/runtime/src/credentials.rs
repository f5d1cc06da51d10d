//! Brings certificates, keys and trust bundles to a process, and reports which of them it has loaded.

pub(crate) mod files;
pub(crate) mod loaded;
pub(crate) mod trust_mirror;
mod updates;
