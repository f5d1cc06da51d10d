//! The one way to make a TLS client or server from PEM files, for reqwest, rustls, etcd-client and kube alike.
//! Refuses to cache by itself: files are read for each client built, and who keeps one does it by [`KeptClient`].

#[cfg(feature = "etcd")]
mod etcd;
mod files;
mod kept;
#[cfg(feature = "kubernetes")]
mod kubernetes;
mod rustls_configuration;

#[cfg(feature = "etcd")]
pub use etcd::{etcd_client, etcd_client_of_one, patient_etcd_client};
pub use files::{TlsError, TlsFiles, TlsMaterial};
pub use kept::KeptClient;
#[cfg(feature = "kubernetes")]
pub use kubernetes::{bearer_client, kubernetes_client};
pub use rustls_configuration::{
    client_configuration, http_client, http_client_of_one, install_provider, server_configuration,
};
