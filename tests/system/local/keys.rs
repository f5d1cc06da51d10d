//! Keys, certificates and kubeconfigs: renewal, rotation, revocation and import.

mod ca_rotation;
mod certificates;
mod damaged_files;
pub(super) mod key_rotation;
mod own_ca;
mod security;
mod trust;
