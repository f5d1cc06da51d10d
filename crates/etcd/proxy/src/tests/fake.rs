//! A fake member, a proxy in front of it, and a client of that proxy.
//!
//! The fake answers probes itself, and hands every other call to the test.

use std::sync::Arc;

use base_names::Component;
use base_status::StatusRegistry;
use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderMap, Request, Response};
use net::tls::{TlsFiles, server_configuration};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::spawn_local;
use tokio_rustls::TlsAcceptor;

use crate::grpc::{self, ResponseHeader, Status, StatusResponse};
use crate::{Endpoint, Proxy, Settings};

pub(super) struct Setup {
    client: SendRequest<Bytes>,
    calls: UnboundedReceiver<Call>,
    _proxy: Proxy,
    _directory: TempDir,
}

/// A call that has reached the fake.
pub(super) struct Call {
    body: RecvStream,
    pub(super) respond: SendResponse<Bytes>,
    /// The number of its connection.
    pub(super) connection: usize,
    endings: UnboundedSender<Ending>,
}

enum Ending {
    Graceful,
    AfterGoAway,
    Sudden,
}

impl Setup {
    /// `call_limit` is the fake's limit for one connection.
    pub(super) async fn start(call_limit: Option<u32>) -> Self {
        net::tls::install_provider();
        let directory = tempfile::tempdir().unwrap();
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let (certificate, key) = (own.cert.pem(), own.signing_key.serialize_pem());
        let path = |name: &str| directory.path().join(name);
        let files =
            TlsFiles { authority: path("tls.crt"), certificate: path("tls.crt"), key: path("tls.key") };
        base_fs::write_public(&files.certificate, certificate.as_bytes()).unwrap();
        base_fs::write_private(&files.key, key.as_bytes()).unwrap();

        let mut tls = server_configuration(certificate.as_bytes(), key.as_bytes()).unwrap();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let tls = TlsAcceptor::from(Arc::new(tls));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let (sender, calls) = unbounded_channel();
        spawn_local(async move {
            for number in 0..usize::MAX {
                let (stream, _) = listener.accept().await.unwrap();
                spawn_local(serve(tls.clone(), stream, number, call_limit, sender.clone()));
            }
        });

        let settings = Settings {
            endpoints: vec![Endpoint::parse(&url, None).unwrap()],
            files,
            probe_key: "probe".to_owned(),
            health_key: "health".to_owned(),
            registry: StatusRegistry::new("api", Component::KubeApiserver, "0"),
            detail: "members".to_owned(),
        };
        let proxy = Proxy::start(UnixListener::bind(path("socket")).unwrap(), settings, |_| ());

        let handshake = h2::client::Builder::new()
            .initial_connection_window_size(1 << 30)
            .handshake(UnixStream::connect(path("socket")).await.unwrap());
        let (client, connection) = handshake.await.unwrap();
        spawn_local(connection);
        Self { client, calls, _proxy: proxy, _directory: directory }
    }

    pub(super) async fn next_call(&mut self) -> Call {
        self.calls.recv().await.unwrap()
    }

    /// Begins a call. Its header tells it from a probe.
    pub(super) fn begin(&self, method: &str) -> (ResponseFuture, SendStream<Bytes>) {
        let request = Request::post(format!("http://socket{method}")).header("client", "test").body(());
        self.client.clone().send_request(request.unwrap(), false).unwrap()
    }

    /// Sends one message, and returns the response or the status.
    pub(super) fn call(
        &self,
        method: &str,
        message: Bytes,
    ) -> impl Future<Output = Result<Vec<u8>, Option<Status>>> + use<> {
        let (response, mut request) = self.begin(method);
        request.send_data(message, true).unwrap();
        async move {
            let (head, mut body) = response.await.unwrap().into_parts();
            if head.headers.contains_key("grpc-status") {
                return Err(Status::of(&head.headers));
            }

            let message = read(&mut body).await;
            let status = body.trailers().await.unwrap().as_ref().and_then(Status::of);
            if status.as_ref().is_some_and(Status::is_ok) { Ok(message) } else { Err(status) }
        }
    }
}

impl Call {
    pub(super) async fn read(&mut self) -> Vec<u8> {
        read(&mut self.body).await
    }

    /// Begins a graceful shutdown of the call's connection.
    pub(super) fn go_away(&self) {
        self.endings.send(Ending::Graceful).unwrap();
    }

    /// Closes the call's connection. A GOAWAY says that the fake has accepted this call.
    pub(super) fn end_connection(self, sends_go_away: bool) {
        self.endings.send(if sends_go_away { Ending::AfterGoAway } else { Ending::Sudden }).unwrap();
        // Dropping the call sooner would reset its stream.
        spawn_local(async move {
            self.endings.closed().await;
            drop(self);
        });
    }
}

async fn read(body: &mut RecvStream) -> Vec<u8> {
    let mut message = Vec::new();
    while let Some(data) = body.data().await.transpose().unwrap() {
        body.flow_control().release_capacity(data.len()).unwrap();
        message.extend_from_slice(&data);
    }
    message
}

pub(super) fn succeed(respond: &mut SendResponse<Bytes>, message: Bytes) {
    let mut body = respond.send_response(Response::new(()), false).unwrap();
    body.send_data(message, false).unwrap();
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", 0.into());
    body.send_trailers(trailers).unwrap();
}

async fn serve(
    tls: TlsAcceptor,
    stream: TcpStream,
    number: usize,
    call_limit: Option<u32>,
    calls: UnboundedSender<Call>,
) {
    stream.set_nodelay(true).unwrap();
    let handshake = h2::server::Builder::new()
        .max_concurrent_streams(call_limit.unwrap_or(u32::MAX))
        .initial_connection_window_size(1 << 30)
        .handshake(tls.accept(stream).await.unwrap());
    let mut connection = handshake.await.unwrap();
    let (endings, mut ending) = unbounded_channel();

    loop {
        let accepted = tokio::select! {
            accepted = connection.accept() => accepted,
            Some(ending) = ending.recv() => {
                match ending {
                    Ending::Graceful => connection.graceful_shutdown(),
                    Ending::AfterGoAway => connection.abrupt_shutdown(Reason::NO_ERROR),
                    Ending::Sudden => return,
                }
                continue;
            }
        };
        let Some(Ok((request, mut respond))) = accepted else { return };

        if request.headers().contains_key("client") {
            let call =
                Call { body: request.into_body(), respond, connection: number, endings: endings.clone() };
            calls.send(call).unwrap();
        } else {
            // This is also a valid response to a read.
            let header = Some(ResponseHeader { cluster_id: 1, member_id: 1, raft_term: 1 });
            spawn_local(async move {
                read(&mut request.into_body()).await;
                succeed(&mut respond, grpc::encode(&StatusResponse { header, leader: 1 }));
            });
        }
    }
}
