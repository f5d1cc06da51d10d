//! A TLS server that knows its callers by their leaves and tells each which one it showed.
//! Refuses as Kubernetes' own servers do: at every request, also on an older connection, a leaf of another CA or one that has
//! run out.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use pki_certificates::sha256_hex;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};
use tokio_rustls::server::TlsStream;

/// The group of the API.
pub(super) const GROUP: &str = "called.example";
/// An API's discovery, and a container's log. API servers would also like to hear of all groups at once, and of schemas.
const ANSWERED: [&str; 2] = ["GET /apis/", "GET /containerLogs/"];

/// Serves on loopback until it is dropped.
#[derive(Debug)]
pub(super) struct CalledServer {
    pub(super) port: u16,
    _task: JoinSet<()>,
}

impl CalledServer {
    /// Shows the serving leaf among a node's credentials; `authorities` (PEM) sign the leaves of its callers.
    pub(super) async fn start(credentials: &Path, authorities: &str) -> Self {
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_slice_iter(authorities.as_bytes()) {
            roots.add(authority.expect("a certificate")).expect("a CA");
        }
        let callers = WebPkiClientVerifier::builder(Arc::new(roots)).build().expect("a verifier");
        let chain = CertificateDer::pem_file_iter(credentials.join("kubelet-serving.crt")).expect("a chain");
        let chain = chain.collect::<Result<Vec<_>, _>>().expect("certificates");
        let key = PrivateKeyDer::from_pem_file(credentials.join("kubelet-serving.key")).expect("a key");
        let configuration = ServerConfig::builder()
            .with_client_cert_verifier(Arc::clone(&callers))
            .with_single_cert(chain, key)
            .expect("they belong together");

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let mut task = JoinSet::new();
        task.spawn(serve(listener, TlsAcceptor::from(Arc::new(configuration)), callers));
        Self { port, _task: task }
    }
}

async fn serve(listener: TcpListener, acceptor: TlsAcceptor, callers: Arc<dyn ClientCertVerifier>) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.expect("a connection");
        let (acceptor, callers) = (acceptor.clone(), Arc::clone(&callers));
        connections.spawn(async move {
            // Whoever is refused here, or goes, has to say so to his own caller.
            if let Ok(stream) = acceptor.accept(stream).await {
                let _gone = answer(stream, &*callers).await;
            }
        });
    }
}

/// Answers one request after the other. `http-serving` would not tell by which leaf somebody came.
async fn answer(stream: TlsStream<TcpStream>, callers: &dyn ClientCertVerifier) -> io::Result<()> {
    let shown = stream.get_ref().1.peer_certificates().expect("it was demanded")[0].clone().into_owned();
    let mut stream = BufReader::new(stream);
    loop {
        // API servers only ask here: a request is no more than its head.
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let (status, body) = match callers.verify_client_cert(&shown, &[], UnixTime::now()) {
            Err(refused) => ("401 Unauthorized", refused.to_string()),
            Ok(_) if ANSWERED.iter().any(|path| head.starts_with(path)) => ("200 OK", discovery(&shown)),
            Ok(_) => ("404 Not Found", String::new()),
        };
        let length = body.len();
        let answer = format!(
            "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(answer.as_bytes()).await?;
        stream.flush().await?;
    }
}

/// An API without resources, and by which leaf it was asked for.
fn discovery(shown: &[u8]) -> String {
    let group_version = format!("{GROUP}/v1");
    json!({
        "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version, "resources": [],
        "shown": sha256_hex(shown)
    })
    .to_string()
}
