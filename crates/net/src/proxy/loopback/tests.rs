//! The whole proxy over real sockets with scripted probe results.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::LocalSet;
use tokio::time::timeout;

use super::*;
use crate::proxy::addresses::{LookupError, Resolved};
use crate::proxy::routing::BackendState;

/// The probe result of each backend. `None` makes the probe hang.
type States = BTreeMap<SocketAddr, Option<BackendState>>;

/// Scripted backends. `None` makes the lookup fail.
#[derive(Clone, Default)]
struct Scripted(Rc<RefCell<Option<States>>>);

impl Backends for Scripted {
    type Backend = SocketAddr;
    type Connection = ();

    async fn resolve(&self) -> Result<Resolved<SocketAddr>, LookupError> {
        let known = self.0.borrow();
        let known = known.as_ref().ok_or(LookupError::Failed("no name server".into()))?;
        Ok(found(known.keys().copied(), &[]))
    }

    async fn probe(&self, address: SocketAddr, _: &SocketAddr, _: Option<()>) -> (BackendState, Option<()>) {
        let state = self.0.borrow().as_ref().and_then(|known| known.get(&address).cloned().flatten());
        match state {
            Some(state) => (state, None),
            None => std::future::pending().await,
        }
    }
}

impl Scripted {
    fn says(&self, address: SocketAddr, state: Option<BackendState>) {
        self.0.borrow_mut().get_or_insert_default().insert(address, state);
    }
}

fn found(replicas: impl IntoIterator<Item = SocketAddr>, unanswered: &[SocketAddr]) -> Resolved<SocketAddr> {
    let replicas = replicas.into_iter().map(|address| (address, address)).collect();
    Resolved { replicas, unanswered: unanswered.to_vec() }
}

/// Starts a backend that sends `letter` and then keeps the connection open.
async fn lettered_server(letter: u8) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::task::spawn_local(async move {
        let mut open = Vec::new();
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::io::AsyncWriteExt::write_all(&mut stream, &[letter]).await.unwrap();
            open.push(stream);
        }
    });
    address
}

async fn until(summary: &mut watch::Receiver<String>, words: &str) {
    let found = timeout(Duration::from_secs(30), summary.wait_for(|line| line.contains(words))).await.is_ok();
    assert!(found, "{words}: {}", *summary.borrow());
}

#[tokio::test]
async fn connections_leave_an_unresponsive_backend_and_survive_a_dns_outage() {
    LocalSet::new()
        .run_until(async {
            let (first, second) = (lettered_server(b'a').await, lettered_server(b'b').await);
            let replicas = Scripted::default();
            let (report, mut summary) = watch::channel(String::new());
            let report = move |line: &str| drop(report.send(line.to_owned()));
            let proxy = Proxy::start("test", replicas.clone(), report).unwrap();

            until(&mut summary, "no name server").await;
            assert_eq!(proxy.watch().skip_if_unavailable().as_deref(), Some("no name server"));

            replicas.says(first, Some(BackendState::Serving));
            until(&mut summary, &format!("{first} is serving")).await;
            assert_eq!(proxy.watch().skip_if_unavailable(), None);
            let mut client = TcpStream::connect(proxy.address()).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), b'a');

            replicas.says(second, Some(BackendState::Serving));
            until(&mut summary, &format!("{second} is serving")).await;
            replicas.says(first, None);
            until(&mut summary, &format!("{first} is unresponsive: its probe is overdue")).await;
            let cut = timeout(Duration::from_secs(10), client.read_u8()).await;
            assert!(cut.expect("closed in time").is_err());

            let mut client = TcpStream::connect(proxy.address()).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), b'b');

            *replicas.0.borrow_mut() = None;
            until(&mut summary, &format!("{second} is unresponsive")).await;
            let stays = timeout(Duration::from_secs(4), client.read_u8()).await;
            assert!(stays.is_err(), "closed although no other backend is serving: {stays:?}");
        })
        .await;
}

#[tokio::test]
async fn connections_and_watchers_wake_when_the_only_backend_starts_serving() {
    LocalSet::new()
        .run_until(async {
            // The socket rejects connections until it listens.
            let replica = TcpSocket::new_v4().unwrap();
            replica.bind("127.0.0.1:0".parse().unwrap()).unwrap();
            let address = replica.local_addr().unwrap();
            let replicas = Scripted::default();
            replicas.says(address, Some(BackendState::Unresponsive("refused".into())));
            let (report, mut summary) = watch::channel(String::new());
            let report = move |line: &str| drop(report.send(line.to_owned()));
            let proxy = Proxy::start("test", replicas.clone(), report).unwrap();
            until(&mut summary, "refused").await;

            let _client = TcpStream::connect(proxy.address()).await.unwrap();
            let mut watch = proxy.watch();
            // The first check is real, and the next seven are skipped.
            assert_eq!(watch.skip_if_unavailable(), None);
            assert!((0..7).all(|_| watch.skip_if_unavailable().is_some_and(|why| why.contains("refused"))));
            assert_eq!(watch.skip_if_unavailable(), None);
            let changed = timeout(Duration::from_millis(200), watch.changed()).await;
            assert!(changed.is_err(), "a rejected connection must not change the routing");

            let listener = replica.listen(1).unwrap();
            replicas.says(address, Some(BackendState::Serving));
            let heard = async {
                watch.changed().await;
                listener.accept().await.unwrap()
            };
            timeout(Duration::from_secs(4), heard).await.expect("before the connection times out");
        })
        .await;
}

/// Finds two backends. Later lookups find a third, and get no answer about the first.
#[derive(Default)]
struct Changing(Cell<bool>);

impl Backends for Changing {
    type Backend = SocketAddr;
    type Connection = ();

    async fn resolve(&self) -> Result<Resolved<SocketAddr>, LookupError> {
        let [unanswered, gone, new] = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        Ok(if self.0.replace(true) { found([new], &[unanswered]) } else { found([unanswered, gone], &[]) })
    }

    async fn probe(&self, _: SocketAddr, _: &SocketAddr, _: Option<()>) -> (BackendState, Option<()>) {
        (BackendState::Serving, None)
    }
}

#[tokio::test(start_paused = true)]
async fn an_unresolved_backend_is_kept_only_if_it_is_in_use_or_its_lookup_timed_out() {
    LocalSet::new()
        .run_until(async {
            let (report, mut summary) = watch::channel(String::new());
            let report = move |line: &str| drop(report.send(line.to_owned()));
            let monitor = Monitor::start("test", Changing::default(), report);
            let connection = monitor.usage.connected(([127, 0, 0, 1], 2).into());
            until(&mut summary, "127.0.0.1:2 is serving; 127.0.0.1:3 is serving").await;
            drop(connection);
            until(&mut summary, "127.0.0.1:1 is serving; 127.0.0.1:3 is serving").await;
        })
        .await;
}

/// A backend whose probes pass until the proxy doubts them.
struct Trusted(SocketAddr);

impl Backends for Trusted {
    type Backend = SocketAddr;
    type Connection = Rc<RefCell<BackendState>>;

    async fn resolve(&self) -> Result<Resolved<SocketAddr>, LookupError> {
        Ok(found([self.0], &[]))
    }

    fn doubt(&self, state: &mut Self::Connection) {
        *state.borrow_mut() = BackendState::Unresponsive("doubted".to_owned());
    }

    async fn probe(
        &self,
        _: SocketAddr,
        _: &SocketAddr,
        cached: Option<Self::Connection>,
    ) -> (BackendState, Option<Self::Connection>) {
        let cached = cached.unwrap_or_else(|| Rc::new(RefCell::new(BackendState::Serving)));
        let state = cached.borrow().clone();
        (state, Some(cached))
    }
}

#[tokio::test]
async fn a_refused_or_timed_out_connection_is_a_doubt() {
    LocalSet::new()
        .run_until(async {
            let [refusing, dropping] = [(); 2].map(|()| {
                let socket = TcpSocket::new_v4().unwrap();
                socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
                socket
            });
            // The kernel drops connection attempts while the backlog is full.
            let dropping = dropping.listen(0).unwrap();
            let _backlog = TcpStream::connect(dropping.local_addr().unwrap()).await.unwrap();

            for address in [refusing.local_addr().unwrap(), dropping.local_addr().unwrap()] {
                let (report, mut summary) = watch::channel(String::new());
                let report = move |line: &str| drop(report.send(line.to_owned()));
                let proxy = Proxy::start("test", Trusted(address), report).unwrap();
                until(&mut summary, "is serving").await;
                let _client = TcpStream::connect(proxy.address()).await.unwrap();
                until(&mut summary, "doubted").await;
            }
        })
        .await;
}
