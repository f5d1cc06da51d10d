//! Tracks the backends that reject new connections, which means that they are terminating.
//!
//! Open connections to such a backend can be closed as soon as they are idle.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::proxy::usage::Usage;

/// The results of connection attempts to backends.
#[derive(Debug)]
pub(crate) struct ConnectFailures {
    pub(crate) usage: Rc<Usage>,
    /// The backends that have refused a connection, and have accepted none since.
    refusing: watch::Sender<BTreeSet<SocketAddr>>,
    close_after: Option<Duration>,
    /// Whether an idle connection to a dead machine fails within seconds.
    pub(crate) fast_keepalive: bool,
}

impl ConnectFailures {
    /// Connections to a terminating backend are closed after they are idle for `close_after`. With
    /// `None`, they stay open.
    pub(crate) fn new(usage: Rc<Usage>, close_after: Option<Duration>) -> Self {
        Self { usage, refusing: watch::Sender::default(), close_after, fast_keepalive: true }
    }

    pub(crate) fn accepted(&self, backend: SocketAddr) {
        self.refusing.send_if_modified(|refusing| refusing.remove(&backend));
    }

    /// Records that an attempt to connect to `backend` has ended with `error`.
    pub(crate) fn failed(&self, backend: SocketAddr, error: &io::Error) {
        // Only a refusal shows that the backend is terminating. Other errors point to the network.
        if error.kind() == io::ErrorKind::ConnectionRefused {
            self.refusing.send_if_modified(|refusing| refusing.insert(backend));
        }
        self.usage.failed(backend);
    }

    /// Resolves when an open connection to `backend` should be closed. `last_active` is the time of
    /// its last transfer.
    pub(crate) async fn until_idle(&self, backend: SocketAddr, last_active: &Cell<Instant>) {
        let Some(close_after) = self.close_after else { return std::future::pending().await };
        let mut refusing = self.refusing.subscribe();
        loop {
            // `self` owns the sender, so this wait cannot fail.
            drop(refusing.wait_for(|refusing| refusing.contains(&backend)).await);

            let idle_since = last_active.get();
            sleep_until(idle_since + close_after).await;
            if last_active.get() == idle_since && refusing.borrow().contains(&backend) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUIET: Duration = Duration::from_millis(200);

    fn backend() -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], 1))
    }

    fn of_kind(kind: io::ErrorKind) -> io::Error {
        io::Error::from(kind)
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_to_a_terminating_backend_closes_once_idle() {
        let failures = ConnectFailures::new(Rc::default(), Some(QUIET));
        let began = Instant::now();
        let last_active = Cell::new(began);
        let refuses_after_a_second = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            failures.failed(backend(), &of_kind(io::ErrorKind::ConnectionRefused));
            for _ in 0..9 {
                last_active.set(Instant::now());
                tokio::time::sleep(QUIET / 2).await;
            }
        };

        let (at, ()) = tokio::join!(
            async {
                failures.until_idle(backend(), &last_active).await;
                began.elapsed()
            },
            refuses_after_a_second
        );
        assert_eq!(at, Duration::from_secs(1) + QUIET / 2 * 8 + QUIET);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_recovered_and_unrelated_backends_keep_their_connections() {
        let failures = ConnectFailures::new(Rc::default(), Some(QUIET));
        failures.failed(backend(), &of_kind(io::ErrorKind::TimedOut));
        failures.failed(SocketAddr::from(([10, 0, 0, 1], 2)), &of_kind(io::ErrorKind::ConnectionRefused));
        let last_active = Cell::new(Instant::now());
        let day = Duration::from_secs(86_400);

        let closed =
            async || tokio::time::timeout(day, failures.until_idle(backend(), &last_active)).await.is_ok();
        assert!(!closed().await);

        failures.failed(backend(), &of_kind(io::ErrorKind::ConnectionRefused));
        failures.accepted(backend());
        assert!(!closed().await);

        failures.failed(backend(), &of_kind(io::ErrorKind::ConnectionRefused));
        assert!(closed().await);

        let never = ConnectFailures::new(Rc::default(), None);
        never.failed(backend(), &of_kind(io::ErrorKind::ConnectionRefused));
        assert!(tokio::time::timeout(day, never.until_idle(backend(), &last_active)).await.is_err());
    }
}
