//! Limits how many control planes are queried at once, without letting a dead node hold up the others.
//!
//! A control plane gives up its turn as soon as it waits only for unresponsive nodes. Its requests continue
//! until their timeout, so a slow node never gives a wrong result.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// The number of control planes that are queried at once. Each takes one connection per Pod.
const TURNS: usize = 4;
/// How long a node must leave all requests unanswered to count as unresponsive.
const PATIENCE: Duration = Duration::from_millis(500);
/// How often a control plane that waits checks its nodes.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Shared by the control planes of one command.
#[derive(Clone)]
pub(crate) struct Pacer {
    turns: Arc<Semaphore>,
    /// For each node, the time of the first request since its last response.
    unanswered_since: Arc<Mutex<BTreeMap<String, Instant>>>,
}

/// The permission to query one control plane.
pub(super) struct Turn {
    pacer: Pacer,
    permit: Option<OwnedSemaphorePermit>,
}

/// A request to a Pod.
pub(super) struct Request<F> {
    pub(super) id: String,
    pub(super) node: String,
    pub(super) work: F,
}

impl Default for Pacer {
    fn default() -> Self {
        Self { turns: Arc::new(Semaphore::new(TURNS)), unanswered_since: Arc::default() }
    }
}

impl Pacer {
    pub(super) async fn turn(&self) -> Turn {
        Turn { pacer: self.clone(), permit: Arc::clone(&self.turns).acquire_owned().await.ok() }
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        self.unanswered_since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_unresponsive(&self, node: &str) -> bool {
        self.nodes().get(node).is_some_and(|since| since.elapsed() >= PATIENCE)
    }
}

impl Turn {
    /// Sends all requests at once, and returns their results by ID. `None` stands for a timeout after `limit`.
    pub(super) async fn send<F>(
        mut self,
        requests: Vec<Request<F>>,
        limit: Duration,
    ) -> BTreeMap<String, Option<F::Output>>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let mut awaited_nodes = BTreeMap::new();
        let mut tasks = JoinSet::new();
        for Request { id, node, work } in requests {
            self.pacer.nodes().entry(node.clone()).or_insert_with(Instant::now);
            awaited_nodes.insert(id.clone(), node);
            tasks.spawn(async move { (id, timeout(limit, work).await.ok()) });
        }

        let mut results = BTreeMap::new();
        while !tasks.is_empty() {
            if let Ok(Some(joined)) = timeout(CHECK_INTERVAL, tasks.join_next()).await {
                // No task is aborted here, so only a panic fails one.
                let (id, result) = joined.unwrap_or_else(|error| resume_unwind(error.into_panic()));
                if let Some(node) = awaited_nodes.remove(&id)
                    && result.is_some()
                {
                    self.pacer.nodes().remove(&node);
                }
                results.insert(id, result);
            }

            if awaited_nodes.values().all(|node| self.pacer.is_unresponsive(node)) {
                self.permit.take();
            }
        }
        results
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(5);
    const USUAL: Duration = Duration::from_millis(300);

    /// Queries 100 control planes with a Pod on each of three nodes, in simulated time. Returns the time
    /// that this takes, and the number of timeouts.
    async fn query_fleet(delay_of_first_node: Duration) -> (Duration, usize) {
        let (pacer, start) = (Pacer::default(), Instant::now());
        let query = async |_| {
            let turn = pacer.turn().await;
            let pods = [("a", delay_of_first_node), ("b", USUAL), ("c", USUAL)];
            let requests = pods.map(|(node, delay)| Request {
                id: node.to_owned(),
                node: node.to_owned(),
                work: sleep(delay),
            });
            turn.send(requests.into(), LIMIT).await
        };

        let results = join_all((0..100).map(query)).await;
        (start.elapsed(), results.iter().flat_map(BTreeMap::values).filter(|it| it.is_none()).count())
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_node_costs_one_timeout() {
        let (healthy, timeouts) = query_fleet(USUAL).await;
        assert_eq!((healthy, timeouts), (USUAL * 25, 0), "four control planes are queried at once");

        let (with_dead_node, timeouts) = query_fleet(LIMIT * 10).await;
        assert_eq!(timeouts, 100);
        assert!(with_dead_node <= healthy + LIMIT + PATIENCE, "{with_dead_node:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_gives_all_its_results() {
        assert_eq!(query_fleet(Duration::from_secs(4)).await.1, 0);
    }
}
