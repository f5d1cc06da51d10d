//! Detects an uninstall from denied requests: Helm deletes RBAC permissions and credentials before
//! the Pods. A single denial proves nothing, because an API server that has just started denies all
//! requests, and so may an authorization webhook.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

/// How long denials must continue. A delayed shutdown polls every 2 s, and kube-apiserver fills its
/// caches within seconds.
const REVOKED_AFTER: Duration = Duration::from_secs(10);
/// A longer gap ends a series of denials. It allows for one poll, its timeout and one missed poll.
const MAX_GAP: Duration = Duration::from_secs(6);

/// Denials without a success or a long gap between them.
#[derive(Debug, Clone, Copy)]
struct Series {
    first: Instant,
    last: Instant,
}

/// The current series of denials, if there is one.
#[derive(Debug, Default)]
pub(super) struct AccessDenials(Cell<Option<Series>>);

impl AccessDenials {
    /// Records a denial. Returns whether the permissions now count as revoked.
    pub(super) fn record(&self) -> bool {
        let now = Instant::now();
        let first = match self.0.get() {
            Some(series) if now - series.last <= MAX_GAP => series.first,
            _ => now,
        };
        self.0.set(Some(Series { first, last: now }));
        now - first >= REVOKED_AFTER
    }

    /// Records a successful request.
    pub(super) fn reset(&self) {
        self.0.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_continued_denials_count() {
        let denials = AccessDenials::default();
        let after = async |seconds| {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            denials.record()
        };
        for seconds in [0, 2, 2, 2, 2] {
            assert!(!after(seconds).await);
        }
        assert!(after(2).await);
        denials.reset();
        for seconds in [2, 2, 2, 2, 6, 7, 2, 2, 2, 2] {
            assert!(!after(seconds).await || seconds == 6);
        }
        assert!(after(2).await);
    }
}
