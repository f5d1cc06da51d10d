//! etcd clients with mutual TLS and short timeouts. They do not retry.

use std::net::SocketAddr;
use std::time::Duration;

use etcd_client::{Certificate, Client, ConnectOptions, Identity, TlsOptions};
use net::tls::TlsFiles;

use crate::error::{ConnectError, describe_error};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to `endpoints` (HTTPS URLs) with the identity in `files`.
///
/// The timeouts are 2s to connect, 5s per request and 5s for a keepalive ping.
pub async fn etcd_client(endpoints: &[String], files: &TlsFiles) -> Result<Client, ConnectError> {
    connect(endpoints, tls(files)?, Some(REQUEST_TIMEOUT)).await
}

/// Like [`etcd_client()`], but without a request timeout, for requests that take minutes.
pub async fn etcd_client_without_timeout(
    endpoints: &[String],
    files: &TlsFiles,
) -> Result<Client, ConnectError> {
    connect(endpoints, tls(files)?, None).await
}

/// Like [`etcd_client()`], but connects to `address` and verifies the certificate against `name`.
pub async fn etcd_client_for_address(
    name: &str,
    address: SocketAddr,
    files: &TlsFiles,
) -> Result<Client, ConnectError> {
    connect(&[format!("https://{address}")], tls(files)?.domain_name(name), Some(REQUEST_TIMEOUT)).await
}

/// Like [`etcd_client_for_address`], but without a request timeout.
pub async fn etcd_client_for_address_without_timeout(
    name: &str,
    address: SocketAddr,
    files: &TlsFiles,
) -> Result<Client, ConnectError> {
    connect(&[format!("https://{address}")], tls(files)?.domain_name(name), None).await
}

/// A client for an etcd on the same machine. It has no timeouts and sends no pings, because they could
/// only close a connection to a slow etcd. The kernel closes the connection to a dead one.
pub(crate) async fn local_client(endpoint: &str, files: &TlsFiles) -> Result<Client, ConnectError> {
    connect_with(&[endpoint.to_owned()], ConnectOptions::new().with_tls(tls(files)?)).await
}

fn tls(files: &TlsFiles) -> Result<TlsOptions, ConnectError> {
    let material = files.read()?;
    Ok(TlsOptions::new()
        .ca_certificate(Certificate::from_pem(material.authority_pem))
        .identity(Identity::from_pem(material.certificate_pem, material.key_pem)))
}

async fn connect(
    endpoints: &[String],
    tls: TlsOptions,
    request_timeout: Option<Duration>,
) -> Result<Client, ConnectError> {
    let mut options = ConnectOptions::new()
        .with_tls(tls)
        .with_connect_timeout(Duration::from_secs(2))
        .with_keep_alive(Duration::from_secs(5), Duration::from_secs(5))
        .with_keep_alive_while_idle(true);
    if let Some(limit) = request_timeout {
        options = options.with_timeout(limit);
    }
    connect_with(endpoints, options).await
}

async fn connect_with(endpoints: &[String], options: ConnectOptions) -> Result<Client, ConnectError> {
    Client::connect(endpoints, Some(options)).await.map_err(|error| ConnectError::Client {
        endpoints: endpoints.join(","),
        source: describe_error(&error).into(),
    })
}
