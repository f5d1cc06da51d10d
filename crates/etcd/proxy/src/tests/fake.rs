//! Two fake members, a proxy in front of them, and a client of that proxy.
//!
//! A fake answers probes itself, and hands every other call to the test.

use std::cell::Cell;
use std::rc::Rc;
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
use crate::{Confirmed, Endpoint, Proxy, Settings};

pub(super) struct Setup {
    client: SendRequest<Bytes>,
    calls: UnboundedReceiver<Call>,
    pub(super) fakes: Rc<Fakes>,
    /// The member of each probe that has passed.
    pub(super) probes: UnboundedReceiver<u64>,
    _proxy: Proxy,
    _directory: TempDir,
}

/// The state of the members 1 and 2.
pub(super) struct Fakes {
    /// The leader's ID, which is also the term.
    pub(super) leader: Cell<u64>,
    /// How many more connections member 2 accepts.
    pub(super) connections_left: Cell<usize>,
    call_limit: Option<u32>,
    tls: TlsAcceptor,
    calls: UnboundedSender<Call>,
}

/// A call that has reached a fake.
pub(super) struct Call {
    body: RecvStream,
    pub(super) respond: SendResponse<Bytes>,
    pub(super) member: u64,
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
    /// `call_limit` is a member's limit for one connection. Member 1 leads.
    pub(super) async fn start(call_limit: Option<u32>) -> Self {
        Self::with_connections(call_limit, usize::MAX).await
    }

    /// Like [`Self::start`], but member 2 accepts only so many connections.
    pub(super) async fn with_connections(call_limit: Option<u32>, connections: usize) -> Self {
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
        let (sender, calls) = unbounded_channel();
        let fakes = Rc::new(Fakes {
            leader: Cell::new(1),
            connections_left: Cell::new(connections),
            call_limit,
            tls: TlsAcceptor::from(Arc::new(tls)),
            calls: sender,
        });

        let settings = Settings {
            endpoints: vec![listen(&fakes, 1).await, listen(&fakes, 2).await],
            files,
            probe_key: "probe".to_owned(),
            health_key: "health".to_owned(),
            registry: StatusRegistry::new("api", Component::KubeApiserver, "0"),
            detail: "members".to_owned(),
        };
        let (probe_ended, mut probes) = unbounded_channel();
        let observer = move |result: &Result<Confirmed, _>| {
            if let Ok(confirmed) = result {
                _ = probe_ended.send(confirmed.member);
            }
        };
        let proxy = Proxy::start(UnixListener::bind(path("socket")).unwrap(), settings, observer);
        // A member's first probe replaces the connections of earlier calls, which then close with their last call.
        probes.recv().await;
        probes.recv().await;

        let handshake = h2::client::Builder::new()
            .initial_connection_window_size(1 << 30)
            .handshake(UnixStream::connect(path("socket")).await.unwrap());
        let (client, connection) = handshake.await.unwrap();
        spawn_local(connection);
        Self { client, calls, fakes, probes, _proxy: proxy, _directory: directory }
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

async fn listen(fakes: &Rc<Fakes>, member: u64) -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());

    let fakes = Rc::clone(fakes);
    spawn_local(async move {
        for number in 0..usize::MAX {
            let (stream, _) = listener.accept().await.unwrap();
            if member == 2 {
                let Some(left) = fakes.connections_left.get().checked_sub(1) else { continue };
                fakes.connections_left.set(left);
            }
            spawn_local(serve(Rc::clone(&fakes), stream, member, number));
        }
    });
    Endpoint::parse(&url, None).unwrap()
}

async fn serve(fakes: Rc<Fakes>, stream: TcpStream, member: u64, number: usize) {
    stream.set_nodelay(true).unwrap();
    let handshake = h2::server::Builder::new()
        .max_concurrent_streams(fakes.call_limit.unwrap_or(u32::MAX))
        .initial_connection_window_size(1 << 30)
        .handshake(fakes.tls.accept(stream).await.unwrap());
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
            let call = Call {
                body: request.into_body(),
                respond,
                member,
                connection: number,
                endings: endings.clone(),
            };
            fakes.calls.send(call).unwrap();
        } else {
            // This is also a valid response to a read.
            let leader = fakes.leader.get();
            let header = Some(ResponseHeader { cluster_id: 1, member_id: member, raft_term: leader });
            spawn_local(async move {
                read(&mut request.into_body()).await;
                succeed(&mut respond, grpc::encode(&StatusResponse { header, leader }));
            });
        }
    }
}
