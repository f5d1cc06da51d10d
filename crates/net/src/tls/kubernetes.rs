//! Kubernetes clients with an explicit server, explicit credentials and short timeouts.

use std::path::Path;
use std::time::Duration;

use http_body_util::Limited;
use kube::client::Body;
use kube::config::{AuthInfo, Config};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use crate::tls::files::{TlsError, TlsFiles, read};

/// The largest response that is read into memory. A tenant decides what a hosted cluster returns, and
/// parsed JSON can take 90 times the size of its text.
const MAX_RESPONSE_BYTES: usize = 256 * 1024;

/// A request extension that lifts the size limit of a successful response. The caller must then read
/// the body in bounded memory.
#[derive(Debug, Clone, Copy)]
pub struct Streamed;

/// Returns a client for which a response fails after 256 KiB, unless the request is [`Streamed`].
#[must_use]
pub fn limit_responses(client: kube::Client) -> kube::Client {
    let namespace = client.default_namespace().to_owned();
    let send = move |request: http::Request<Body>| {
        let client = client.clone();
        async move {
            let is_streamed = request.extensions().get::<Streamed>().is_some();
            let response = client.send(request).await?;
            let limit =
                if is_streamed && response.status().is_success() { usize::MAX } else { MAX_RESPONSE_BYTES };
            Ok::<_, kube::Error>(response.map(|body| Limited::new(body, limit)))
        }
    };
    kube::Client::new(tower::service_fn(send), namespace)
}

/// Creates a client for `server` (an HTTPS URL) with the identity in `files`.
///
/// If `server_name` is set, the server's certificate is verified against it instead of the URL's
/// host. The timeouts are 2s to connect and 5s to read. Responses are [limited](limit_responses).
pub fn kubernetes_client(
    server: &str,
    server_name: Option<&str>,
    files: &TlsFiles,
) -> Result<kube::Client, TlsError> {
    client(server, server_name, &files.authority, identity(files), Some(Duration::from_secs(5)))
        .map(limit_responses)
}

/// Like [`kubernetes_client`], but without a read timeout, so that a watch can be idle. Callers must
/// set a timeout on other requests.
pub fn watching_client(server: &str, files: &TlsFiles) -> Result<kube::Client, TlsError> {
    client(server, None, &files.authority, identity(files), None).map(limit_responses)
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
pub(crate) fn bearer_client(server: &str, authority: &Path, token: &Path) -> Result<kube::Client, TlsError> {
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
