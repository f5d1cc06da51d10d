//! Scenarios that are written once against `Plane`. The `local` and `hosted` suites call them, and add
//! the assertions that make sense in only one place.

pub(crate) mod ca_rotation;
pub(crate) mod hibernation;
pub(crate) mod key_rotation;
pub(crate) mod limits;
pub(crate) mod plans;
pub(crate) mod postgresql;
pub(crate) mod quotas;
pub(crate) mod vendor_files;
