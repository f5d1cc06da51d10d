//! Forwarding over real sockets: round-robin, failover, waiting and shutdown.

use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::LocalSet;

use super::*;

fn addresses(count: u16) -> Vec<SocketAddr> {
    (1..=count).map(|port| SocketAddr::from(([127, 0, 0, 1], port))).collect()
}

proptest! {
    #[test]
    fn choose_is_round_robin_over_untried_backends(
        count in 1_u16..6, tried in prop::collection::vec(0_usize..6, 0..6), sequence in any::<usize>()
    ) {
        let ready = addresses(count);
        let tried: Vec<_> = tried.into_iter().filter_map(|index| ready.get(index).copied()).collect();
        match choose(&ready, &tried, sequence) {
            Some(backend) => prop_assert!(ready.contains(&backend) && !tried.contains(&backend)),
            None => prop_assert!(ready.iter().all(|backend| tried.contains(backend))),
        }

        let in_turn: std::collections::HashSet<_> =
            (0..usize::from(count)).map(|sequence| choose(&ready, &[], sequence)).collect();
        prop_assert_eq!(in_turn.len(), usize::from(count));
    }
}

fn usable<const COUNT: usize>(backends: [SocketAddr; COUNT]) -> Routing {
    Routing { usable: backends.into(), ..Routing::default() }
}

/// Starts a backend that sends `letter` on every connection and then echoes.
async fn lettered_server(letter: u8) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::task::spawn_local(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::task::spawn_local(async move {
                let _ = stream.write_all(&[letter]).await;
                let (mut reading, mut writing) = stream.split();
                let _ = tokio::io::copy(&mut reading, &mut writing).await;
            });
        }
    });
    address
}

async fn proxy(ready: &watch::Sender<Routing>) -> (SocketAddr, CancellationToken) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stop = CancellationToken::new();
    tokio::task::spawn_local(serve(listener, ready.subscribe(), stop.clone()));
    (address, stop)
}

async fn letter_of(proxy: SocketAddr) -> u8 {
    TcpStream::connect(proxy).await.unwrap().read_u8().await.unwrap()
}

/// Fails a test that takes much longer than the five seconds that the proxy itself may wait.
async fn with_timeout<T>(test: impl Future<Output = T>) -> T {
    LocalSet::new().run_until(tokio::time::timeout(Duration::from_secs(20), test)).await.expect("in time")
}

#[tokio::test]
async fn connections_rotate_over_usable_backends() {
    with_timeout(async {
        let (first, second) = (lettered_server(b'a').await, lettered_server(b'b').await);
        let ready = watch::Sender::new(usable([first, second]));
        let (proxy, _stop) = proxy(&ready).await;

        let mut letters = vec![letter_of(proxy).await, letter_of(proxy).await];
        letters.sort_unstable();
        assert_eq!(letters, b"ab");

        ready.send_replace(usable([second]));
        for _ in 0..4 {
            assert_eq!(letter_of(proxy).await, b'b');
        }
    })
    .await;
}

#[tokio::test]
async fn a_usable_backend_that_rejects_connections_is_skipped() {
    with_timeout(async {
        let gone = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let alive = lettered_server(b'a').await;
        let ready = watch::Sender::new(usable([gone, alive]));
        let (proxy, _stop) = proxy(&ready).await;
        for _ in 0..4 {
            assert_eq!(letter_of(proxy).await, b'a');
        }
    })
    .await;
}

#[tokio::test]
async fn a_connection_waits_for_the_first_usable_backend() {
    with_timeout(async {
        let backend = lettered_server(b'a').await;
        let ready = watch::Sender::new(Routing::default());
        let (proxy, _stop) = proxy(&ready).await;

        let mut client = TcpStream::connect(proxy).await.unwrap();
        let waiting = tokio::time::timeout(Duration::from_millis(200), client.read_u8()).await;
        assert!(waiting.is_err(), "closed immediately: {waiting:?}");

        ready.send_replace(usable([backend]));
        assert_eq!(client.read_u8().await.unwrap(), b'a');
    })
    .await;
}

#[tokio::test]
async fn a_connection_without_a_backend_times_out() {
    with_timeout(async {
        let ready = watch::Sender::new(Routing::default());
        let (proxy, _stop) = proxy(&ready).await;
        let began = Instant::now();
        assert!(TcpStream::connect(proxy).await.unwrap().read_u8().await.is_err());
        assert!(began.elapsed() >= BACKEND_WAIT, "{:?}", began.elapsed());
    })
    .await;
}

#[tokio::test]
async fn an_open_connection_survives_an_unready_backend_and_closes_with_the_proxy() {
    with_timeout(async {
        let backend = lettered_server(b'a').await;
        let ready = watch::Sender::new(usable([backend]));
        let (proxy, stop) = proxy(&ready).await;
        let mut client = TcpStream::connect(proxy).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), b'a');

        ready.send_replace(Routing::default());
        client.write_all(b"x").await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), b'x');

        stop.cancel();
        assert!(client.read_u8().await.is_err());
    })
    .await;
}

#[tokio::test]
async fn only_connections_to_a_lost_backend_are_closed() {
    with_timeout(async {
        let (first, second) = (lettered_server(b'a').await, lettered_server(b'b').await);
        let ready = watch::Sender::new(usable([first]));
        let (proxy, _stop) = proxy(&ready).await;

        let mut to_first = TcpStream::connect(proxy).await.unwrap();
        assert_eq!(to_first.read_u8().await.unwrap(), b'a');
        ready.send_replace(usable([second]));
        let mut to_second = TcpStream::connect(proxy).await.unwrap();
        assert_eq!(to_second.read_u8().await.unwrap(), b'b');

        ready.send_replace(Routing { lost: vec![first], ..usable([second]) });
        assert!(to_first.read_u8().await.is_err());
        to_second.write_all(b"x").await.unwrap();
        assert_eq!(to_second.read_u8().await.unwrap(), b'x');
    })
    .await;
}
