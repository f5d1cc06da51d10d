//! Whether the API servers that serve now already carry a name that was learnt late: asked of each by a TLS handshake.
//! Refuses to say yes for one that does not answer.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use base_names::ports;
use k8s_openapi::api::core::v1::Pod;
use pki_certificates::LeafName;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A handshake inside a cluster takes milliseconds.
const LIMIT: Duration = Duration::from_secs(3);

/// What the API servers showed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Carried {
    /// Every one that is listed carries the name; perhaps none is listed, and those to come will get it.
    ByAll,
    /// One does not, or does not say.
    NotBy(SocketAddr),
}

/// Asks each of `replicas` for `name`.
pub(super) async fn carried(replicas: &[SocketAddr], name: &LeafName, bundle_pem: &str) -> Carried {
    for address in replicas {
        if !shows(*address, name, bundle_pem).await {
            return Carried::NotBy(*address);
        }
    }
    Carried::ByAll
}

/// Where those of an API server's Pods serve to which clients are sent now. Of the Pods and not of a name: of a resolver's failure
/// nobody can tell whether there is none.
pub(super) fn serving(pods: &[Pod]) -> Vec<SocketAddr> {
    let is_ready = |pod: &&Pod| {
        let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        pod.metadata.deletion_timestamp.is_none()
            && conditions.into_iter().any(|known| known.type_ == "Ready" && known.status == "True")
    };
    let address = |pod: &Pod| pod.status.as_ref()?.pod_ip.as_ref()?.parse::<IpAddr>().ok();
    let addresses = pods.iter().filter(is_ready).filter_map(address);
    addresses.map(|address| SocketAddr::new(address, ports::KUBE_APISERVER)).collect()
}

async fn shows(address: SocketAddr, name: &LeafName, bundle_pem: &str) -> bool {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(bundle_pem.as_bytes()).flatten() {
        if roots.add(certificate).is_err() {
            return false;
        }
    }
    let Ok(name) = ServerName::try_from(name.to_string()) else { return false };
    let configuration = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let handshake = async {
        let stream = TcpStream::connect(address).await?;
        TlsConnector::from(Arc::new(configuration)).connect(name, stream).await
    };
    matches!(tokio::time::timeout(LIMIT, handshake).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
    use serde_json::json;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    /// A server whose certificate carries `names`, by a CA of its own; gives its address and the CA's bundle.
    async fn server(names: &[&str]) -> (SocketAddr, String) {
        net_tls::install_provider();
        let (authority_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = parameters.self_signed(&authority_key).unwrap();
        let issuer = Issuer::new(parameters, authority_key);
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let leaf = CertificateParams::new(names).unwrap().signed_by(&key, &issuer).unwrap();
        let configuration =
            net_tls::server_configuration(leaf.pem().as_bytes(), key.serialize_pem().as_bytes()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(configuration));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let _refused_by_the_client = acceptor.accept(stream).await;
            }
        });
        (address, authority.pem())
    }

    #[tokio::test]
    async fn a_name_is_carried_when_every_listed_server_shows_it() {
        let (address, bundle) = server(&["api.example.com", "203.0.113.9"]).await;
        let (_, foreign) = server(&["api.example.com"]).await;
        let carried = async |name: &str, bundle| carried(&[address], &name.parse().unwrap(), bundle).await;
        for name in ["203.0.113.9", "api.example.com"] {
            assert_eq!(carried(name, &bundle).await, Carried::ByAll);
        }
        assert_eq!(carried("203.0.113.10", &bundle).await, Carried::NotBy(address));
        assert_eq!(carried("203.0.113.9", &foreign).await, Carried::NotBy(address));
        // Nobody is there, and who comes will get it.
        let name = "203.0.113.10".parse().unwrap();
        assert_eq!(super::carried(&[], &name, &bundle).await, Carried::ByAll);
    }

    #[test]
    fn who_is_ready_is_asked_and_nobody_else() {
        let pod = |address: Option<&str>, ready: Option<&str>, deleted: bool| {
            let conditions = json!([
                { "type": "Ready", "status": ready.unwrap_or("Unknown") },
                { "type": "Initialized", "status": "True" },
            ]);
            let since = deleted.then_some("2026-11-22T12:00:00Z");
            serde_json::from_value::<Pod>(json!({
                "metadata": { "deletionTimestamp": since },
                "status": { "podIP": address, "conditions": ready.map(|_| conditions) },
            }))
            .unwrap()
        };
        let pods = vec![
            pod(Some("10.0.0.7"), Some("True"), false),
            pod(Some("fd00::7"), Some("True"), false),
            pod(Some("10.0.0.8"), Some("False"), false),
            pod(Some("10.0.0.9"), Some("True"), true),
            pod(Some("10.0.0.10"), None, false),
            pod(None, Some("True"), false),
            Pod::default(),
        ];
        let expected: Vec<SocketAddr> =
            ["10.0.0.7:6443", "[fd00::7]:6443"].map(|address| address.parse().unwrap()).into();
        assert_eq!(serving(&pods), expected);
    }
}
