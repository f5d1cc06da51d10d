//! A fake HTTPS server that acts as a Pod's page and as an admission webhook that allows everything.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_rustls::TlsAcceptor;

/// The TLS identity that all pages share, so that only the network decides which one is reached.
pub(super) struct Pages {
    pub(super) certificate: String,
    acceptor: TlsAcceptor,
}

impl Pages {
    pub(super) fn new(host: &str) -> Self {
        let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let configuration = net::tls::server_configuration(certificate.as_bytes(), key.as_bytes()).unwrap();
        Self { certificate, acceptor: Arc::new(configuration).into() }
    }

    /// Serves `text` on `listener`. Returns the number of accepted connections.
    pub(super) fn serve(&self, listener: TcpListener, text: &'static str) -> Arc<AtomicUsize> {
        listener.set_nonblocking(true).unwrap();
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let (connections, acceptor) = (Arc::<AtomicUsize>::default(), self.acceptor.clone());
        let counter = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                counter.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(respond(acceptor.clone(), stream, text));
            }
        });
        connections
    }
}

/// Keeps the connection open, as real webhooks do.
async fn respond(acceptor: TlsAcceptor, stream: TcpStream, text: &str) -> std::io::Result<()> {
    let mut stream = BufReader::new(acceptor.accept(stream).await?);
    let (mut line, mut length) = (String::new(), 0);
    while stream.read_line(&mut line).await? > 0 {
        if let Some(value) = line.strip_prefix("Content-Length: ") {
            length = value.trim().parse().unwrap();
        } else if line == "\r\n" {
            let mut body = vec![0; std::mem::take(&mut length)];
            stream.read_exact(&mut body).await?;
            let body = serde_json::from_slice::<Value>(&body).map_or(text.to_owned(), |mut review| {
                review["response"] = json!({ "uid": review["request"].take()["uid"], "allowed": true });
                review.to_string()
            });
            let head = format!(
                "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}",
                body.len()
            );
            stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await?;
            stream.flush().await?;
        }
        line.clear();
    }
    Ok(())
}

/// A fake Service: forwards each connection to the next of `servers` that accepts it. The client's bytes
/// arrive `delay` later.
pub(crate) async fn balance(
    listener: tokio::net::TcpListener,
    mut servers: Vec<SocketAddr>,
    delay: Duration,
) {
    while let Ok((client, _)) = listener.accept().await {
        servers.rotate_left(1);
        if let Ok(server) = TcpStream::connect(servers.as_slice()).await {
            let ((from_client, to_client), (from_server, to_server)) =
                (client.into_split(), server.into_split());
            tokio::spawn(forward(from_client, to_server, delay));
            tokio::spawn(forward(from_server, to_client, Duration::ZERO));
        }
    }
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) -> std::io::Result<()> {
    let mut bytes = vec![0; 1 << 16];
    while let length @ 1.. = from.read(&mut bytes).await? {
        tokio::time::sleep(delay).await;
        to.write_all(&bytes[..length]).await?;
    }
    Ok(())
}
