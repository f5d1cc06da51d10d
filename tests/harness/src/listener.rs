//! Checks that a component serves its current certificate. Each check makes a new TLS handshake,
//! because open connections keep the old certificate.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base_names::files;
use pki_certificates::bundle_certificates;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::Instance;
use crate::wait::eventually;

/// Components reread their certificate on each handshake or watch the file with inotify.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(3);

/// A TLS port of a component.
#[derive(Debug, Clone)]
pub struct Listener {
    what: String,
    address: SocketAddr,
    certificate: PathBuf,
    bundle: PathBuf,
}

impl Listener {
    /// All TLS ports in the arguments of the instance's child. Empty if it has no child.
    #[must_use]
    pub fn all_of(instance: &Instance, state_directory: &Path) -> Vec<Self> {
        if instance.pid.is_none() {
            return Vec::new();
        }

        let flag =
            |name| instance.child_flag(name).unwrap_or_else(|| panic!("{} without --{name}", instance.name));
        let listener = |what: &str, address: &str, certificate, bundle| Self {
            what: format!("{} ({what})", instance.name),
            address: address.parse().expect("ADDRESS:PORT"),
            certificate: PathBuf::from(flag(certificate)),
            bundle: state_directory.join(files::TRUST).join(bundle),
        };

        if instance.component != "etcd" {
            let address = format!("{}:{}", flag("bind-address"), flag("secure-port"));
            return vec![listener("secure port", &address, "tls-cert-file", files::CLUSTER_BUNDLE)];
        }

        [
            ("listen-client-urls", "cert-file", files::ETCD_BUNDLE),
            ("listen-client-http-urls", "cert-file", files::ETCD_BUNDLE),
            ("listen-peer-urls", "peer-cert-file", files::ETCD_PEER_BUNDLE),
        ]
        .map(|(urls, certificate, bundle)| {
            listener(urls, flag(urls).trim_start_matches("https://"), certificate, bundle)
        })
        .into()
    }

    /// Asserts that the port serves the certificate that is on disk, and that it is valid.
    pub async fn assert_serves_current_certificate(&self) {
        eventually(&format!("{} serves its current certificate", self.what), RELOAD_TIMEOUT, async || {
            let on_disk = std::fs::read(&self.certificate).map_err(|error| error.to_string())?;
            let on_disk = bundle_certificates(&on_disk).map_err(|error| error.to_string())?;
            let presented = self.presented().await?;
            if presented == on_disk[0] { Ok(()) } else { Err("a different certificate".to_owned()) }
        })
        .await;
    }

    /// The served certificate, after verifying its CA, validity period and address.
    async fn presented(&self) -> Result<Vec<u8>, String> {
        // No client certificate is needed: the server sends its own before it checks the client's.
        let configuration = net::tls::client_configuration(&self.bundle, None)
            .map_err(|error| base_telemetry::error_chain(&error))?;
        let connector = TlsConnector::from(Arc::new(configuration));
        let stream = TcpStream::connect(self.address).await.map_err(|error| error.to_string())?;
        let name = ServerName::from(self.address.ip());
        let stream = connector.connect(name, stream).await.map_err(|error| error.to_string())?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        Ok(chain.first().ok_or("no certificate")?.to_vec())
    }
}
