//! Tells supervisors when the trust ConfigMap changes, so that they need no watch of their own
//! (`docs/design/management-cluster.md#api-load`). They read the content from the management API, so
//! the version needs no protection.

use std::time::Duration;

use tokio::sync::{Semaphore, watch};

/// How many requests may wait at once: half of the server's connections. These requests need no
/// token, and must not keep out other clients.
const MAX_WAITING: usize = 32;

/// The resource version of the trust ConfigMap, as far as this replica knows it.
#[derive(Debug)]
pub(crate) struct TrustVersion {
    state: watch::Sender<State>,
    waiting: Semaphore,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct State {
    seen: Option<String>,
    /// Whether the replica's watch may have stalled.
    suspended: bool,
    closed: bool,
}

/// The response to a supervisor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The version, which is not the one that the supervisor knows.
    Version(String),
    Unchanged,
    Unknown,
    TooManyWaiting,
}

impl Default for TrustVersion {
    fn default() -> Self {
        Self { state: watch::Sender::default(), waiting: Semaphore::new(MAX_WAITING) }
    }
}

impl TrustVersion {
    /// Records the version, which is empty for a missing ConfigMap and `None` after a failed read.
    pub(crate) fn set(&self, version: Option<&str>) {
        self.state.send_modify(|state| state.seen = version.map(str::to_owned));
    }

    /// Withholds the version while other requests to the management API fail.
    pub(crate) fn suspend(&self, suspended: bool) {
        self.state.send_modify(|state| state.suspended = suspended);
    }

    /// Ends all waits, so that they do not delay the shutdown.
    pub(crate) fn close(&self) {
        self.state.send_modify(|state| state.closed = true);
    }

    /// Waits up to `timeout` for a version other than `known`.
    pub(crate) async fn next(&self, known: Option<&str>, timeout: Duration) -> Answer {
        let Ok(_permit) = self.waiting.try_acquire() else { return Answer::TooManyWaiting };
        let mut receiver = self.state.subscribe();
        let changed = receiver.wait_for(|state| known.is_none() || state.current() != known);
        let Ok(Ok(state)) = tokio::time::timeout(timeout, changed).await else { return Answer::Unchanged };
        state.current().map_or(Answer::Unknown, |version| Answer::Version(version.to_owned()))
    }
}

impl State {
    fn current(&self) -> Option<&str> {
        self.seen.as_deref().filter(|_| !self.suspended && !self.closed)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(25);

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_when_the_version_changes_or_is_in_doubt() {
        let version = TrustVersion::default();
        assert_eq!(version.next(None, TIMEOUT).await, Answer::Unknown);
        let after = async |change: &dyn Fn()| {
            version.set(Some("1"));
            tokio::join!(biased; version.next(Some("1"), TIMEOUT), async { change() }).0
        };
        assert_eq!(after(&|| version.set(Some("1"))).await, Answer::Unchanged);
        assert_eq!(after(&|| version.set(Some("2"))).await, Answer::Version("2".to_owned()));
        assert_eq!(after(&|| version.set(None)).await, Answer::Unknown);
        assert_eq!(after(&|| version.suspend(true)).await, Answer::Unknown);
        version.suspend(false);
        assert_eq!(after(&|| version.close()).await, Answer::Unknown);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_clients_cannot_take_all_connections() {
        let version = TrustVersion::default();
        version.set(Some("1"));
        let answers = join_all((0..100).map(|_| version.next(Some("1"), TIMEOUT))).await;
        assert_eq!(answers.iter().filter(|answer| **answer == Answer::Unchanged).count(), MAX_WAITING);
    }
}
