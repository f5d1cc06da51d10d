//! The failures of the service's tasks. Each is reported and retried.

use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Store(#[from] crate::store::StoreError),
    #[error(transparent)]
    Tls(#[from] net::tls::TlsError),
    #[error("cannot {action} at {endpoint}: {reason}")]
    Etcd { action: &'static str, endpoint: String, reason: String },
    #[error("cannot get the backup keys")]
    Authority(#[from] pki_certificates::RequestError),
    #[error("the certificate-authority returned {0}")]
    InvalidKeys(&'static str),
    #[error(transparent)]
    Encryption(#[from] pki_age::AgeError),
    #[error(transparent)]
    File(#[from] base_fs::FileError),
    #[error(transparent)]
    Management(#[from] net::management_api::ManagementError),
    #[error("ConfigMap {0} does not exist yet")]
    NoOwner(String),
    #[error("etcd has another history than the current timeline")]
    Diverged,
    #[error("the log did not reach the new base within {0:?}")]
    LogBehind(Duration),
    #[error("cannot take a base, because the watch of etcd was interrupted")]
    Interrupted,
    #[error(
        "the clocks of the node and the store differ by {0}s, or the node's clock has jumped; this period \
         can be restored only by revision; synchronize both clocks"
    )]
    Clocks(i64),
}
