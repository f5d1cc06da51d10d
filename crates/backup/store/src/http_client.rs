//! The HTTP client that `object_store` uses. Images have no system roots, so it brings its own.

use std::path::Path;
use std::time::Duration;

use base_telemetry::error_chain;
use http_body_util::BodyExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest time without a byte of the response. It includes sending a part of 5 MiB. A download
/// as a whole has no timeout, because a base can have any size.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone)]
pub(crate) struct Client(reqwest::Client);

impl Client {
    /// Trusts Mozilla's roots and the certificates in `ca_file`. Honors `HTTPS_PROXY` and `NO_PROXY`.
    pub(crate) fn new(ca_file: Option<&Path>) -> Result<Self, String> {
        let mut roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
        if let Some(path) = ca_file {
            let certificates = CertificateDer::pem_file_iter(path)
                .and_then(Iterator::collect::<Result<Vec<_>, _>>)
                .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
            if roots.add_parsable_certificates(certificates).0 == 0 {
                return Err(format!("{} contains no PEM certificate", path.display()));
            }
        }
        let tls = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT);
        builder.build().map(Self).map_err(|error| error_chain(&error))
    }
}

impl HttpConnector for Client {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let request = self.0.request(parts.method, parts.uri.to_string()).headers(parts.headers);
        let response = request.body(reqwest::Body::wrap(body)).send().await.map_err(classify)?;
        Ok(http::Response::from(response).map(|body| HttpResponseBody::new(body.map_err(classify))))
    }
}

/// The kind decides whether `object_store` repeats the request.
fn classify(error: reqwest::Error) -> HttpError {
    let kind = if error.is_connect() {
        HttpErrorKind::Connect
    } else if error.is_timeout() {
        HttpErrorKind::Timeout
    } else if error.is_builder() {
        HttpErrorKind::Unknown
    } else {
        // Repeating is safe, because the content of a name never changes.
        HttpErrorKind::Request
    };
    // The query of a URL can hold an Azure SAS token.
    HttpError::new_boxed(kind, error_chain(&error.without_url()).into())
}
