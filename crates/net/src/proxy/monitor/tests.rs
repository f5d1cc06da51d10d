//! The whole proxy over real sockets with scripted probe results, and the probe intervals.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use tokio::io::AsyncReadExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::LocalSet;

use super::*;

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

const DISCONNECT: DisconnectAfter =
    DisconnectAfter { unresponsive: Duration::from_secs(1), not_serving: None, terminating: None };

#[tokio::test]
async fn connections_leave_an_unresponsive_backend_and_survive_a_dns_outage() {
    LocalSet::new()
        .run_until(async {
            let (first, second) = (lettered_server(b'a').await, lettered_server(b'b').await);
            let replicas = Scripted::default();
            let (report, mut summary) = watch::channel(String::new());
            let report = move |line: &str| drop(report.send(line.to_owned()));
            let proxy = Proxy::start("test", replicas.clone(), DISCONNECT, report).unwrap();
            until(&mut summary, "no name server").await;
            assert_eq!(proxy.watch().unavailable_reason().as_deref(), Some("no name server"));
            replicas.says(first, Some(BackendState::Serving));
            until(&mut summary, &format!("{first} is serving")).await;
            assert_eq!(proxy.watch().unavailable_reason(), None);
            let mut client = TcpStream::connect(proxy.address()).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), b'a');

            replicas.says(second, Some(BackendState::Serving));
            until(&mut summary, &format!("{second} is serving")).await;
            replicas.says(first, None);
            until(&mut summary, &format!("{first} is unresponsive: no answer within 1.5s")).await;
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
            let proxy = Proxy::start("test", replicas.clone(), DISCONNECT, report).unwrap();
            until(&mut summary, "refused").await;
            let _client = TcpStream::connect(proxy.address()).await.unwrap();
            let mut watch = proxy.watch();
            // The first check is real, and the next seven are skipped.
            assert_eq!(watch.unavailable_reason(), None);
            assert!((0..7).all(|_| watch.unavailable_reason().is_some_and(|why| why.contains("refused"))));
            assert_eq!(watch.unavailable_reason(), None);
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

#[test]
fn probes_are_faster_during_an_outage_and_fastest_without_a_leader() {
    let milliseconds = Duration::from_millis;
    assert_eq!([false, true].map(|open| pause(false, None, open)), [PROBE_INTERVAL; 2]);
    for (outage, new, open) in
        [(0, 250, 100), (3_200, 250, 100), (8_000, 500, 250), (16_000, 1000, 500), (600_000, 1000, 1000)]
    {
        let pauses = [false, true].map(|open| pause(false, Some(milliseconds(outage)), open));
        assert_eq!(pauses, [new, open].map(milliseconds), "{outage} ms");
    }
    for outage in [None, Some(Duration::ZERO), Some(milliseconds(600_000))] {
        assert_eq!(pause(true, outage, false), FAST_INTERVAL);
    }
}

/// A backend that answers only the first probe. Records whether each probe reused a connection.
#[derive(Clone, Default)]
struct Hanging(Rc<RefCell<Vec<bool>>>);

impl Backends for Hanging {
    type Backend = ();
    type Connection = ();

    async fn resolve(&self) -> Result<Resolved<()>, LookupError> {
        Ok(Resolved { replicas: vec![(SocketAddr::from(([127, 0, 0, 1], 1)), ())], unanswered: Vec::new() })
    }

    async fn probe(&self, _: SocketAddr, (): &(), connection: Option<()>) -> (BackendState, Option<()>) {
        let first = self.0.borrow().is_empty();
        self.0.borrow_mut().push(connection.is_some());
        if first { (BackendState::Serving, Some(())) } else { std::future::pending().await }
    }
}

#[tokio::test(start_paused = true)]
async fn the_probe_connection_is_dropped_after_the_second_timeout() {
    LocalSet::new()
        .run_until(async {
            let (hanging, (report, mut summary)) = (Hanging::default(), watch::channel(String::new()));
            let probed_at = Rc::clone(&hanging.0);
            let report = move |line: &str| drop(report.send(line.to_owned()));
            let _proxy = Proxy::start("test", hanging, DISCONNECT, report).unwrap();
            until(&mut summary, "no answer within").await;
            timeout(Duration::from_secs(20), async {
                while probed_at.borrow().len() < 6 {
                    sleep(FAST_INTERVAL).await;
                }
            })
            .await
            .unwrap();
            assert_eq!(probed_at.borrow()[..6], [false, true, true, false, false, false]);
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_stall_of_all_backends_disconnects_none_although_spares_are_probed_rarely() {
    LocalSet::new()
        .run_until(async {
            let [leader, follower] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
            let disconnect = DisconnectAfter { unresponsive: Duration::from_secs(3), ..DISCONNECT };
            // The stall begins in each second of the follower's pause.
            for offset in 0..5 {
                let replicas = Scripted::default();
                replicas.says(leader, Some(BackendState::Leader));
                replicas.says(follower, Some(BackendState::Serving));
                let proxy = Proxy::start("test", replicas.clone(), disconnect, |_| {}).unwrap();
                sleep(Duration::from_millis(10_100 + offset * 1000)).await;
                replicas.says(leader, None);
                replicas.says(follower, None);
                for _ in 0..100 {
                    sleep(FAST_INTERVAL).await;
                    assert_eq!(proxy.watch().lost(), [], "{offset}");
                }
            }
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_frozen_leader_is_disconnected_within_four_seconds_despite_the_election() {
    LocalSet::new()
        .run_until(async {
            let [leader, follower] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
            let disconnect = DisconnectAfter { unresponsive: Duration::from_secs(3), ..DISCONNECT };
            for offset in 0..10 {
                let replicas = Scripted::default();
                replicas.says(leader, Some(BackendState::Leader));
                replicas.says(follower, Some(BackendState::Serving));
                let proxy = Proxy::start("test", replicas.clone(), disconnect, |_| {}).unwrap();
                sleep(Duration::from_millis(10_050 + offset * 100)).await;
                replicas.says(leader, None);
                replicas.says(follower, None);
                sleep(Duration::from_millis(1500)).await;
                replicas.says(follower, Some(BackendState::Leader));
                sleep(Duration::from_millis(2500) + FAST_INTERVAL).await;
                assert_eq!(proxy.watch().lost(), [leader], "{offset}");
            }
        })
        .await;
}

/// Two backends that pass after `delay`.
#[derive(Default)]
struct Delayed {
    delay: Cell<Duration>,
    probes: Cell<u32>,
    handshakes: Cell<u32>,
}

impl Backends for Rc<Delayed> {
    type Backend = SocketAddr;
    type Connection = ();

    async fn resolve(&self) -> Result<Resolved<SocketAddr>, LookupError> {
        Ok(found([1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port))), &[]))
    }

    async fn probe(&self, _: SocketAddr, _: &SocketAddr, cached: Option<()>) -> (BackendState, Option<()>) {
        self.probes.update(|count| count + 1);
        self.handshakes.update(|count| count + u32::from(cached.is_none()));
        sleep(self.delay.get()).await;
        (BackendState::Leader, Some(()))
    }
}

#[tokio::test(start_paused = true)]
async fn slow_backends_get_fewer_probes_than_healthy_ones_and_no_handshakes() {
    LocalSet::new()
        .run_until(async {
            let backends = Rc::<Delayed>::default();
            let _proxy = Proxy::start("test", Rc::clone(&backends), DISCONNECT, |_| {}).unwrap();
            for (milliseconds, probes) in [(2000, 22..=26), (1, 118..=122), (600, 32..=34)] {
                backends.delay.set(Duration::from_millis(milliseconds));
                sleep(Duration::from_secs(15)).await;
                backends.probes.take();
                backends.handshakes.take();
                sleep(Duration::from_mins(1)).await;
                assert!(probes.contains(&backends.probes.get()), "{milliseconds} ms: {:?}", backends.probes);
                assert_eq!(backends.handshakes.get(), 0, "{milliseconds} ms");
            }
        })
        .await;
}

fn monitor<'a>(backends: &'a Scripted, reprobe: &'a Notify) -> Monitor<'a, Scripted> {
    Monitor {
        kind: "test",
        backends,
        began: Instant::now(),
        pool: Pool::new(DISCONNECT),
        pace: Pace::default(),
        known: BTreeMap::new(),
        probes: FuturesUnordered::new(),
        pending: BTreeSet::new(),
        not_found: None,
        served: Instant::now(),
        reprobe,
        spares: None,
    }
}

/// Uses the real clock. The nanoseconds between two readings must not count as an outage.
#[tokio::test]
async fn serving_backends_are_probed_once_per_second() {
    let (backends, reprobe) = (Scripted::default(), Notify::new());
    let replica: SocketAddr = "127.0.0.1:1".parse().unwrap();
    let mut monitor = monitor(&backends, &reprobe);
    assert_eq!(monitor.pause(false), OUTAGE_INTERVAL.1);
    monitor.pool.found([replica], Duration::ZERO);
    monitor.pool.record_probe(replica, BackendState::Serving, Duration::ZERO, Duration::ZERO);
    assert_eq!(monitor.pause(true), PROBE_INTERVAL);
}

#[tokio::test]
async fn an_unresolved_backend_is_kept_only_if_its_lookup_timed_out() {
    let (backends, reprobe) = (Scripted::default(), Notify::new());
    let [unanswered, gone, new] = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let mut monitor = monitor(&backends, &reprobe);
    monitor.found(Ok(found([unanswered, gone], &[])));
    monitor.pool.record_probe(unanswered, BackendState::Leader, Duration::ZERO, Duration::ZERO);
    monitor.found(Ok(found([new], &[unanswered])));
    assert_eq!(monitor.pool.summary(), format!("{unanswered} is the leader; {new} was not probed yet"));
}

/// A backend whose probes pass until the proxy doubts them.
struct Trusted(SocketAddr);

impl Backends for Trusted {
    type Backend = SocketAddr;
    type Connection = Rc<RefCell<BackendState>>;

    async fn resolve(&self) -> Result<Resolved<SocketAddr>, LookupError> {
        Ok(found([self.0], &[]))
    }

    fn doubt(&self, state: &Self::Connection) {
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
                let proxy = Proxy::start("test", Trusted(address), DISCONNECT, report).unwrap();
                until(&mut summary, "is serving").await;
                let _client = TcpStream::connect(proxy.address()).await.unwrap();
                until(&mut summary, "doubted").await;
            }
        })
        .await;
}
