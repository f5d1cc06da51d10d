//! The PEM files of a TLS identity, and the errors of TLS clients and servers.

use std::fmt;
use std::path::{Path, PathBuf};

/// The PEM files of one mutual-TLS identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The trust bundle that verifies peers.
    pub authority: PathBuf,
    /// The certificate chain.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// The contents of [`TlsFiles`]. The `Debug` output omits the key.
#[derive(Clone)]
pub struct TlsMaterial {
    /// The trust bundle that verifies peers.
    pub authority_pem: Vec<u8>,
    /// The certificate chain.
    pub certificate_pem: Vec<u8>,
    /// The private key.
    pub key_pem: Vec<u8>,
}

/// A TLS client or server configuration cannot be created.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// A file lacks the expected PEM item.
    #[error("{origin} contains no valid {wanted}")]
    Pem {
        /// The file's path, or a description of the data.
        origin: String,
        /// "certificate" or "private key".
        wanted: &'static str,
        #[source]
        source: crate::tls::without_secrets::MalformedPem,
    },
    /// rustls rejects the certificate, the key or the trust bundle.
    #[error("{origin} cannot be used for TLS")]
    Rustls {
        /// The file's path, or a description of the data.
        origin: String,
        #[source]
        source: rustls::Error,
    },
    /// The HTTP client could not be created.
    #[error("cannot create an HTTP client")]
    Http(#[source] reqwest::Error),
    /// The Kubernetes client could not be created.
    #[error("cannot create a Kubernetes client for {server}")]
    Kubernetes {
        /// The API server's URL.
        server: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl TlsFiles {
    /// Reads all three files.
    pub fn read(&self) -> Result<TlsMaterial, TlsError> {
        Ok(TlsMaterial {
            authority_pem: read(&self.authority)?,
            certificate_pem: read(&self.certificate)?,
            key_pem: read(&self.key)?,
        })
    }

    /// Returns all three paths, for [`CachedClient::or_new`](crate::tls::CachedClient::or_new).
    pub fn paths(&self) -> [&Path; 3] {
        [&self.authority, &self.certificate, &self.key]
    }
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|source| TlsError::Read { path: path.to_owned(), source })
}

impl fmt::Debug for TlsMaterial {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("TlsMaterial")
            .field("authority_bytes", &self.authority_pem.len())
            .field("certificate_bytes", &self.certificate_pem.len())
            .finish_non_exhaustive()
    }
}
