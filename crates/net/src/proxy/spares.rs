//! Decides which backends can be probed rarely, because no failover depends on their state.
//!
//! While all backends serve, a backend is a *spare* if it has no connections and is not the leader.
//! So is the only backend, because its clients have nowhere else to go. A spare is probed as soon
//! as it stops being one.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The additional pause before the probe of a spare.
pub(crate) const SPARE_PAUSE: Duration = Duration::from_secs(4);
/// A probe that takes longer may be the start of a failover. The spares are then probed well before
/// it times out, so that a stall of all backends is not taken for the failure of one.
const OVERDUE_AFTER: Duration = Duration::from_millis(250);

/// What the forwarding task and the probes know about the use of the backends.
#[derive(Debug, Default)]
pub(crate) struct Spares(watch::Sender<Usage>);

#[derive(Debug, Default)]
struct Usage {
    /// All backends, and whether each is the leader. Empty unless all of them serve.
    serving: BTreeMap<SocketAddr, bool>,
    /// The number of open connections, and when the backend last sent anything on one of them.
    connections: BTreeMap<SocketAddr, (usize, Rc<Cell<Instant>>)>,
    overdue: BTreeSet<SocketAddr>,
}

impl Usage {
    fn is_spare(&self, backend: SocketAddr) -> bool {
        let Some(leads) = self.serving.get(&backend) else { return false };
        let in_use = *leads || self.connections.contains_key(&backend);
        self.overdue.is_empty() && (self.serving.len() == 1 || !in_use)
    }
}

impl Spares {
    /// Counts a connection to `backend` until the result is dropped.
    pub(crate) fn connected(&self, backend: SocketAddr) -> OpenConnection<'_> {
        let mut last_received = Rc::new(Cell::new(Instant::now()));
        self.0.send_modify(|usage| {
            let (count, shared) = usage.connections.entry(backend).or_insert((0, Rc::clone(&last_received)));
            *count += 1;
            last_received = Rc::clone(shared);
        });
        OpenConnection { spares: self, backend, last_received }
    }

    /// Returns when each backend with open connections last sent anything, as the time since `origin`.
    pub(crate) fn last_received(&self, origin: Instant) -> BTreeMap<SocketAddr, Duration> {
        let usage = self.0.borrow();
        usage
            .connections
            .iter()
            .map(|(backend, (_, at))| (*backend, at.get().duration_since(origin)))
            .collect()
    }

    /// Records the result of [`Pool::all_serving`](crate::proxy::pool::Pool::all_serving).
    pub(crate) fn set_serving(&self, serving: BTreeMap<SocketAddr, bool>) {
        self.0.send_if_modified(|usage| std::mem::replace(&mut usage.serving, serving) != usage.serving);
    }

    /// Waits for up to [`SPARE_PAUSE`] while `backend` is a spare.
    pub(crate) async fn pause(&self, backend: SocketAddr) {
        let mut usage = self.0.subscribe();
        drop(timeout(SPARE_PAUSE, usage.wait_for(|usage| !usage.is_spare(backend))).await);
    }

    /// Runs a probe of `backend`. No backend is a spare while the probe is overdue.
    pub(crate) async fn observe<T>(&self, backend: SocketAddr, probe: impl Future<Output = T>) -> T {
        let mut probe = std::pin::pin!(probe);
        if let Ok(result) = timeout(OVERDUE_AFTER, &mut probe).await {
            return result;
        }
        self.0.send_if_modified(|usage| usage.overdue.insert(backend));
        let result = probe.await;
        self.0.send_if_modified(|usage| usage.overdue.remove(&backend));
        result
    }
}

/// One forwarded connection.
pub(crate) struct OpenConnection<'a> {
    spares: &'a Spares,
    backend: SocketAddr,
    /// Shared by all connections to the backend.
    pub(crate) last_received: Rc<Cell<Instant>>,
}

impl Drop for OpenConnection<'_> {
    fn drop(&mut self) {
        self.spares.0.send_modify(|usage| {
            usage.connections.entry(self.backend).and_modify(|(count, _)| *count -= 1);
            usage.connections.retain(|_, (count, _)| *count > 0);
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn backends() -> [SocketAddr; 2] {
        [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)))
    }

    async fn paused(spares: &Spares, backend: SocketAddr) -> Duration {
        let began = Instant::now();
        spares.pause(backend).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn only_unused_followers_and_a_single_backend_are_spares() {
        let (spares, [leader, follower]) = (Spares::default(), backends());
        assert_eq!(paused(&spares, follower).await, Duration::ZERO);
        spares.set_serving([(leader, true), (follower, false)].into());
        assert_eq!(paused(&spares, leader).await, Duration::ZERO);
        let [first, second] = [spares.connected(follower), spares.connected(follower)];
        drop(first);
        assert_eq!(paused(&spares, follower).await, Duration::ZERO);
        drop(second);
        assert_eq!(paused(&spares, follower).await, SPARE_PAUSE);
        spares.set_serving([(leader, true)].into());
        let _open = spares.connected(leader);
        assert_eq!(paused(&spares, leader).await, SPARE_PAUSE);
    }

    #[tokio::test(start_paused = true)]
    async fn an_overdue_probe_a_connection_and_a_failure_end_the_pause() {
        let (spares, [leader, follower]) = (Spares::default(), backends());
        spares.set_serving([(leader, true), (follower, false)].into());
        let (pause, ()) = tokio::join!(paused(&spares, follower), spares.observe(leader, sleep(SECOND)));
        assert_eq!(pause, OVERDUE_AFTER);
        let (pause, open) = tokio::join!(paused(&spares, follower), async {
            sleep(SECOND).await;
            spares.connected(follower)
        });
        assert_eq!(pause, SECOND);
        drop(open);
        let (pause, ()) = tokio::join!(paused(&spares, follower), async {
            sleep(SECOND).await;
            spares.set_serving(BTreeMap::new());
        });
        assert_eq!(pause, SECOND);
    }
}
