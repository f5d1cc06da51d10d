//! Kubernetes clients with an explicit server, explicit credentials and short timeouts.

use std::path::Path;
use std::time::Duration;

use kube::config::{AuthInfo, Config};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use crate::files::{TlsError, TlsFiles, read};

/// Creates a client for `server` (an HTTPS URL) with the identity in `files`.
///
/// If `server_name` is set, the server's certificate is verified against it instead of the URL's
/// host. The timeouts are 2s to connect and 5s to read.
pub fn kubernetes_client(
    server: &str,
    server_name: Option<&str>,
    files: &TlsFiles,
) -> Result<kube::Client, TlsError> {
    client(server, server_name, &files.authority, identity(files), Some(Duration::from_secs(5)))
}

/// Like [`kubernetes_client`], but without a read timeout, so that a watch can be idle. Callers must
/// set a timeout on other requests.
pub fn watching_client(server: &str, files: &TlsFiles) -> Result<kube::Client, TlsError> {
    client(server, None, &files.authority, identity(files), None)
}

fn identity(files: &TlsFiles) -> AuthInfo {
    AuthInfo {
        client_certificate: Some(files.certificate.display().to_string()),
        client_key: Some(files.key.display().to_string()),
        ..AuthInfo::default()
    }
}

/// Creates a client for `server` (an HTTPS URL) that authenticates with the file `token`, and
/// rereads the file as it is replaced.
///
/// The connect timeout is 2s. There is no read timeout, because a watch can be idle for minutes, so
/// callers must set a timeout on other requests.
pub fn bearer_client(server: &str, authority: &Path, token: &Path) -> Result<kube::Client, TlsError> {
    let identity = AuthInfo { token_file: Some(token.display().to_string()), ..AuthInfo::default() };
    client(server, None, authority, identity, None)
}

fn client(
    server: &str,
    server_name: Option<&str>,
    authority: &Path,
    identity: AuthInfo,
    read_timeout: Option<Duration>,
) -> Result<kube::Client, TlsError> {
    let failed = |source: Box<dyn std::error::Error + Send + Sync>| TlsError::Kubernetes {
        server: server.to_owned(),
        source,
    };
    let url: http::Uri = server.parse().map_err(|error| failed(Box::new(error)))?;
    let mut configuration = Config::new(url);
    // An empty bundle is accepted. It trusts no server, and is enough for a plain HTTP URL.
    let roots = CertificateDer::pem_slice_iter(&read(authority)?)
        .map(|certificate| certificate.map(|certificate| certificate.to_vec()))
        .collect::<Result<_, _>>()
        .map_err(|source| TlsError::Pem {
            origin: authority.display().to_string(),
            wanted: "certificate",
            source,
        })?;
    configuration.root_cert = Some(roots);
    configuration.tls_server_name = server_name.map(str::to_owned);
    configuration.connect_timeout = Some(Duration::from_secs(2));
    configuration.read_timeout = read_timeout;
    configuration.write_timeout = Some(Duration::from_secs(5));
    configuration.auth_info = identity;
    // Callers retry and report each failure. kube would retry 429, 503 and 504 without reporting.
    configuration.default_retry = false;
    kube::Client::try_from(configuration).map_err(|error| failed(Box::new(error)))
}

/// Unwraps a kube error, whose own message repeats that of its cause.
#[must_use]
pub fn kube_cause(error: kube::Error) -> Box<dyn std::error::Error + Send + Sync> {
    match error {
        kube::Error::Service(cause) => cause,
        kube::Error::Api(status) => status,
        other => Box::new(other),
    }
}
