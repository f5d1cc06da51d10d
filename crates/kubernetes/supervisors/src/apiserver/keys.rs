//! The encryption keys of an API server: loading them, and finding the data that needs them.

pub(crate) mod config_files;
pub(crate) mod etcd_space;
pub(crate) mod key_scan;
pub(crate) mod kms;
pub(crate) mod missing_keys;
pub(crate) mod outdated_encryption;
pub(crate) mod reload;
