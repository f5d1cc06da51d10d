//! Binds the address and serves the board. Plain HTTP, no authentication: nothing here is secret and nothing is changed.
//! Every answer comes from memory, whatever the child does. Refuses to wait, but for the one moment that is worth a short wait.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use net_http::{Limits, Request, Response, serve};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::StatusBoard;
use crate::answer::answer;

/// How long `/readyz?first` is held for an instance that was never ready yet: just under the second after which a kubelet
/// asks again, so that it is told of the first readiness when it comes, and not up to a second later.
const FIRST_READINESS: Duration = Duration::from_millis(900);

/// So many questions are held at once: a Pod has one kubelet, which asks one at a time. Whoever is held keeps his connection, and there
/// are 64 for everybody.
const HELD_AT_ONCE: usize = 4;

/// The health endpoints, bound and ready to be served.
#[derive(Debug)]
pub struct HealthServer {
    listener: TcpListener,
    address: SocketAddr,
}

/// The address of the health endpoints could not be taken.
#[derive(Debug, thiserror::Error)]
#[error("cannot serve health endpoints on {address}; give a free address with --health-address")]
pub struct BindError {
    /// The address asked for.
    pub address: SocketAddr,
    /// What the system says.
    #[source]
    pub source: std::io::Error,
}

impl HealthServer {
    /// Takes the address.
    pub async fn bind(address: SocketAddr) -> Result<Self, BindError> {
        let bound = async {
            let listener = TcpListener::bind(address).await?;
            let address = listener.local_addr()?;
            Ok(Self { listener, address })
        };
        bound.await.map_err(|source| BindError { address, source })
    }

    /// The address taken; the port is the real one where 0 was asked for.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until `stop`.
    pub async fn serve(self, board: StatusBoard, stop: CancellationToken) {
        let limits = Limits { body_bytes: 1024, ..Limits::default() };
        let held = Rc::new(Semaphore::new(HELD_AT_ONCE));
        let handler = move |request| answer_in_time(board.clone(), Rc::clone(&held), request);
        serve(self.listener, None, limits, handler, stop).await;
    }
}

/// Holds the one question that is worth it, for the first who ask; all others are answered at once.
async fn answer_in_time(board: StatusBoard, held: Rc<Semaphore>, request: Request) -> Response {
    if asks_for_first_readiness(&request)
        && let Ok(_place) = held.try_acquire()
    {
        // Either way the answer is what is true by then.
        let _ready = timeout(FIRST_READINESS, board.was_ready()).await;
    }
    answer(&board, &request)
}

fn asks_for_first_readiness(request: &Request) -> bool {
    let query = request.query.as_deref().unwrap_or_default();
    request.path == "/readyz" && query.split('&').any(|pair| pair == "first")
}

#[cfg(test)]
mod tests {
    use base_names::Component;
    use http::{HeaderMap, Method, StatusCode};
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::State;

    fn board() -> StatusBoard {
        let board = StatusBoard::new("etcd-0", Component::Etcd, "0.1.0");
        board.enter(State::Running, "the child runs");
        board
    }

    /// The status, and how long it took.
    async fn readyz(board: &StatusBoard, query: Option<&str>) -> (StatusCode, Duration) {
        asked_of(board, &Rc::new(Semaphore::new(HELD_AT_ONCE)), query).await
    }

    async fn asked_of(
        board: &StatusBoard,
        held: &Rc<Semaphore>,
        query: Option<&str>,
    ) -> (StatusCode, Duration) {
        let request = Request {
            method: Method::GET,
            path: "/readyz".to_owned(),
            query: query.map(str::to_owned),
            headers: HeaderMap::new(),
            body: bytes::Bytes::new(),
            peer: ([127, 0, 0, 1], 1).into(),
        };
        let asked = Instant::now();
        let status = answer_in_time(board.clone(), Rc::clone(held), request).await.status();
        (status, asked.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_crowd_that_asks_for_the_first_readiness_is_not_held() {
        let (board, held) = (board(), Rc::new(Semaphore::new(HELD_AT_ONCE)));
        let asked = (0..HELD_AT_ONCE + 3).map(|_| asked_of(&board, &held, Some("first")));
        let answers = futures_util::future::join_all(asked).await;
        assert_eq!(answers.iter().filter(|(_, took)| *took == FIRST_READINESS).count(), HELD_AT_ONCE);
        assert_eq!(answers.iter().filter(|(_, took)| took.is_zero()).count(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_readiness_is_told_the_moment_it_comes() {
        let board = board();
        let unheld = (StatusCode::SERVICE_UNAVAILABLE, Duration::ZERO);
        assert_eq!(readyz(&board, None).await, unheld);
        assert_eq!(readyz(&board, Some("first")).await, (StatusCode::SERVICE_UNAVAILABLE, FIRST_READINESS));

        let soon = Duration::from_millis(300);
        let becomes_ready = async {
            sleep(soon).await;
            board.readiness(Ok(()));
        };
        let (answer, ()) = tokio::join!(readyz(&board, Some("verbose&first")), becomes_ready);
        assert_eq!(answer, (StatusCode::OK, soon));

        board.readiness(Err("no quorum".to_owned()));
        assert_eq!(readyz(&board, Some("first")).await, unheld, "an outage is told at once");
    }
}
