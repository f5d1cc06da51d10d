//! What a peer may cost: long bodies, silence and crowds are bounded, and others are served meanwhile.
#![allow(clippy::unwrap_used, reason = "test code: a broken expectation is a failed test")]

use std::io::Write as _;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use net_http::{Limits, TlsSource, respond, serve};
use rcgen::{CertificateParams, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio::task::LocalSet;
use tokio_util::sync::CancellationToken;

const LIMITS: Limits = Limits { body_bytes: 16, read: Duration::from_millis(200), connections: 4 };

/// Runs `client` against a server that answers with the length of the body.
async fn against_a_server(client: impl AsyncFnOnce(SocketAddr)) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stop = CancellationToken::new();
    LocalSet::new()
        .run_until(async {
            let handler = |request: net_http::Request| async move {
                respond(StatusCode::OK, "text/plain", request.body.len().to_string())
            };
            let server = tokio::task::spawn_local(serve(listener, None, LIMITS, handler, stop.clone()));
            client(address).await;
            stop.cancel();
            tokio::time::timeout(Duration::from_secs(5), server).await.unwrap().unwrap();
        })
        .await;
}

async fn exchange(address: SocketAddr, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request).await.unwrap();
    let mut answer = String::new();
    tokio::time::timeout(Duration::from_secs(5), stream.read_to_string(&mut answer)).await.unwrap().unwrap();
    answer
}

#[tokio::test]
async fn a_body_up_to_the_limit_is_read_and_a_longer_one_is_answered_413() {
    against_a_server(async |address| {
        let whole =
            b"POST / HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 16\r\n\r\n0123456789abcdef";
        let answer = exchange(address, whole).await;
        assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("\r\n\r\n16"), "{answer}");
        let long = b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 17\r\n\r\n0123456789abcdefg";
        let answer = exchange(address, long).await;
        assert!(answer.starts_with("HTTP/1.1 413") && answer.contains(r#""remedy":"send "#), "{answer}");
    })
    .await;
}

#[tokio::test]
async fn a_silent_peer_is_cut_and_a_slow_body_is_answered_408() {
    against_a_server(async |address| {
        let silent = exchange(address, b"GET / HTTP/1.1\r\nhost").await;
        assert!(!silent.contains(" 200 "), "{silent}");
        let slow = exchange(address, b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 16\r\n\r\n0123").await;
        assert!(slow.starts_with("HTTP/1.1 408") && slow.contains(r#""remedy":"send "#), "{slow}");
    })
    .await;
}

/// A server of another size, whose handler answers `/held` only when it is told to and `/long` at great length.
async fn against_a_crowded_server(
    limits: Limits,
    tls: Option<TlsSource>,
    client: impl AsyncFnOnce(SocketAddr, Rc<Notify>, Rc<Notify>),
) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, begun, release) = (CancellationToken::new(), Rc::new(Notify::new()), Rc::new(Notify::new()));
    let (told, awaited) = (Rc::clone(&begun), Rc::clone(&release));
    let handler = move |request: net_http::Request| {
        let (told, awaited) = (Rc::clone(&told), Rc::clone(&awaited));
        async move {
            match request.path.as_str() {
                "/held" => {
                    told.notify_one();
                    awaited.notified().await;
                    respond(StatusCode::OK, "text/plain", "held")
                }
                "/long" => respond(StatusCode::OK, "text/plain", Bytes::from_owner(Long::new())),
                _ => respond(StatusCode::OK, "text/plain", "at once"),
            }
        }
    };
    LocalSet::new()
        .run_until(async {
            let server = tokio::task::spawn_local(serve(listener, tls, limits, handler, stop.clone()));
            client(address, begun, release).await;
            stop.cancel();
            tokio::time::timeout(Duration::from_secs(5), server).await.unwrap().unwrap();
        })
        .await;
}

/// More than the buffers of a socket hold; tells when nobody needs it any more.
struct Long {
    content: Vec<u8>,
}

thread_local! {
    static LONG_ONES_ENDED: Rc<Notify> = Rc::new(Notify::new());
}

impl Long {
    fn new() -> Self {
        Self { content: vec![b'x'; 64 << 20] }
    }
}

impl AsRef<[u8]> for Long {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

impl Drop for Long {
    fn drop(&mut self) {
        LONG_ONES_ENDED.with(|ended| ended.notify_one());
    }
}

/// Connections from an address of this machine that never finish their requests.
async fn silent(from: &str, address: SocketAddr, count: usize) -> Vec<TcpStream> {
    let mut crowd = Vec::new();
    for _ in 0..count {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(format!("{from}:0").parse().unwrap()).unwrap();
        let mut stream = socket.connect(address).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nhost").await.unwrap();
        crowd.push(stream);
    }
    crowd
}

const LIVEZ: &[u8] = b"GET /livez HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
/// So patient that only a place that was given up lets anybody in.
const PATIENT: Limits = Limits { body_bytes: 16, read: Duration::from_secs(60), connections: 64 };

async fn answered_at_once(address: SocketAddr, request: &[u8]) -> String {
    tokio::time::timeout(Duration::from_secs(20), exchange(address, request)).await.unwrap()
}

#[tokio::test]
async fn a_crowd_that_holds_every_place_keeps_nobody_out_wherever_it_is() {
    for from in ["127.0.0.2", "127.0.0.1"] {
        against_a_crowded_server(PATIENT, None, async |address, _, _| {
            let _crowd = silent(from, address, PATIENT.connections).await;
            for _ in 0..3 {
                let answer = answered_at_once(address, LIVEZ).await;
                assert!(answer.ends_with("at once"), "{from}: {answer}");
            }
        })
        .await;
    }
}

#[tokio::test]
async fn a_crowd_elsewhere_costs_nobody_an_open_connection() {
    against_a_crowded_server(PATIENT, None, async |address, _, _| {
        let mut kept = TcpStream::connect(address).await.unwrap();
        for _ in 0..2 {
            let _crowd = silent("127.0.0.2", address, PATIENT.connections * 2).await;
            kept.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
            let mut answer = Vec::new();
            while !answer.ends_with(b"at once") {
                let read = tokio::time::timeout(Duration::from_secs(5), kept.read_buf(&mut answer)).await;
                assert_ne!(read.unwrap().unwrap(), 0, "closed after {:?}", String::from_utf8_lossy(&answer));
            }
        }
    })
    .await;
}

/// Over TLS a newcomer waits for a while before its request is with the handler.
#[tokio::test]
async fn an_answer_that_is_being_made_is_given_before_another_begins_whoever_comes_meanwhile() {
    let one = Limits { connections: 1, ..PATIENT };
    let (tls, trusted) = own_certificate();
    for (scheme, tls) in [("http", None), ("https", Some(tls))] {
        let ask = async |address: SocketAddr, path: &str| {
            // One each: another's connection may be closed for a newcomer.
            let client = net_tls::http_client(trusted.path(), None, Duration::from_secs(20)).unwrap();
            let answer = client.get(format!("{scheme}://{address}{path}")).send().await.unwrap();
            answer.text().await.unwrap()
        };
        against_a_crowded_server(one, tls.clone(), async |address, begun, release| {
            let meanwhile = async {
                begun.notified().await;
                let _silent = TcpStream::connect(address).await.unwrap();
                let release_both = async {
                    // Time enough for a request that is taken up at once.
                    let elsewhere = against_a_crowded_server(PATIENT, tls.clone(), async |other, _, _| {
                        for _ in 0..3 {
                            assert_eq!(ask(other, "/livez").await, "at once");
                        }
                    });
                    tokio::select! {
                        () = begun.notified() => panic!("two at once by {scheme}"),
                        () = elsewhere => release.notify_one(),
                    }
                    begun.notified().await;
                    release.notify_one();
                };
                tokio::join!(ask(address, "/held"), release_both).0
            };
            let (first, second) = tokio::join!(ask(address, "/held"), meanwhile);
            assert_eq!((first.as_str(), second.as_str()), ("held", "held"));
        })
        .await;
    }
}

/// And a file for those who are to trust it.
fn own_certificate() -> (TlsSource, tempfile::NamedTempFile) {
    net_tls::install_provider();
    let key = KeyPair::generate().unwrap();
    let names = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let certificate = names.self_signed(&key).unwrap().pem();
    let mut trusted = tempfile::NamedTempFile::new().unwrap();
    trusted.write_all(certificate.as_bytes()).unwrap();
    let shown = net_tls::server_configuration(certificate.as_bytes(), key.serialize_pem().as_bytes());
    let shown = Arc::new(shown.unwrap());
    (Rc::new(move || Arc::clone(&shown)), trusted)
}

#[tokio::test]
async fn a_peer_that_does_not_take_its_answer_is_cut() {
    let hasty = Limits { read: Duration::from_millis(200), ..PATIENT };
    against_a_crowded_server(hasty, None, async |address, _, _| {
        let ended = LONG_ONES_ENDED.with(Rc::clone);
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"GET /long HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        tokio::time::timeout(Duration::from_secs(20), ended.notified()).await.unwrap();
        // It was not the client who ended it.
        let _held_until_now = stream;
    })
    .await;
}
