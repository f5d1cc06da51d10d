//! Rotation and revocation of keys and kubeconfigs through Helm values.

mod ca_rotation;
mod scoped_kubeconfigs;
mod security;
