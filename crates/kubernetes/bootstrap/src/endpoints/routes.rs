//! Checks that the host names on a shared router lead to this control plane.
//!
//! A router accepts two routes with one host name, and a release cannot read the routes of other
//! namespaces. The certificate at that name shows which route has won.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base_status::StatusRegistry;
use base_wait::job::{self, LATER, Next};
use futures_util::future::join_all;
use supervisor_runtime::config::{Config, HostPort};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::CertificateError::{NotValidForName, NotValidForNameContext};
use tokio_rustls::rustls::Error::InvalidCertificate;

use crate::checks;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Which server responds at a host name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Responder {
    /// A server with a certificate from this cluster's CA.
    Own,
    /// A server with any other certificate.
    Other,
    /// No certificate was seen, which is not reported as a problem.
    /// Many management clusters cannot resolve or reach their own external names.
    Unknown,
}

/// Reports the names that are taken. `bundle` is the file of the cluster CA.
pub(crate) async fn check_routes(config: &Config, bundle: &Path, registry: &StatusRegistry) {
    let mut routes: Vec<_> = config.advertise.routes.iter().map(|it| (it, Responder::Unknown)).collect();
    job::repeat(async || {
        if routes.is_empty() {
            return Next::Done;
        }
        let responders = join_all(routes.iter().map(|(address, _)| responder(address, bundle))).await;

        let mut taken = Vec::new();
        for ((address, last), current) in routes.iter_mut().zip(responders) {
            // A router responds with its own certificate until it has loaded a new route, so one
            // foreign response is not enough.
            if *last == Responder::Other && current == Responder::Other {
                taken.push(address.to_string());
            }
            *last = current;
        }

        if !taken.is_empty() {
            checks::ROUTES.report(registry, &format!("another server responds at {}", taken.join(", ")));
        } else if routes.iter().any(|(_, last)| *last == Responder::Other) {
            checks::ROUTES.pending(registry, "waiting for the router to load the routes");
        } else {
            checks::ROUTES.clear(registry);
        }

        // Stop checking a confirmed route, because each handshake would keep the API servers awake.
        if config.hibernates() {
            routes.retain(|(_, last)| *last != Responder::Own);
        }
        Next::After(LATER)
    })
    .await;
}

/// Makes a TLS handshake with `address`, and identifies the server by its certificate.
async fn responder(address: &HostPort, bundle: &Path) -> Responder {
    let handshake = async {
        let mut configuration = net::tls::client_configuration(bundle, None).map_err(io::Error::other)?;
        // The konnectivity server requires one of these protocols, and the port for the nodes' API
        // server proxies the other.
        configuration.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let name = address.host.to_string().try_into().map_err(io::Error::other)?;
        let stream = TcpStream::connect(address.to_string()).await?;
        TlsConnector::from(Arc::new(configuration)).connect(name, stream).await?.shutdown().await
    };

    match timeout(TIMEOUT, handshake).await {
        Ok(Ok(())) => Responder::Own,
        Ok(Err(error)) => match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            // Names are checked after the issuer, and the name of the route for the nodes' proxies is in no
            // certificate.
            Some(InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => Responder::Own,
            // This includes the defects that are found before the issuer, such as expiry. A server of this
            // control plane with such a certificate is not ready, so the router does not lead to it.
            Some(InvalidCertificate(_)) => Responder::Other,
            _ => Responder::Unknown,
        },
        Err(_elapsed) => Responder::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    fn authority() -> CertifiedIssuer<'static, KeyPair> {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(parameters, pki_certificates::generate_key().unwrap()).unwrap()
    }

    #[tokio::test]
    async fn only_a_certificate_of_this_cluster_counts_as_its_own() {
        net::tls::install_provider();
        let (own, other) = (authority(), authority());
        let bundle = tempfile::NamedTempFile::new().unwrap();
        base_fs::write_private(bundle.path(), own.pem().as_bytes()).unwrap();

        let valid = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let other_name = CertificateParams::new(["api.example.com".to_owned()]).unwrap();
        let mut expired = valid.clone();
        expired.not_after = date_time_ymd(2020, 1, 1);
        let mut is_authority = valid.clone();
        is_authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

        for (parameters, issuer, expected) in [
            (&valid, &own, Responder::Own),
            (&other_name, &own, Responder::Own),
            (&valid, &other, Responder::Other),
            (&expired, &other, Responder::Other),
            (&is_authority, &other, Responder::Other),
        ] {
            let key = pki_certificates::generate_key().unwrap();
            let chain = vec![parameters.signed_by(&key, issuer).unwrap().der().clone()];
            let builder = net::tls::server_builder().with_no_client_auth();
            let server = builder.with_single_cert(chain, key.serialize_der().try_into().unwrap()).unwrap();
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address =
                HostPort { host: "127.0.0.1".parse().unwrap(), port: listener.local_addr().unwrap().port() };

            let serve =
                async { TlsAcceptor::from(Arc::new(server)).accept(listener.accept().await?.0).await };
            let (found, _connection) = tokio::join!(responder(&address, bundle.path()), serve);
            assert_eq!(found, expected, "{parameters:?}");
        }
    }
}
