//! When the management API's refusal means that the end of the release has come: its rights and credentials go before its
//! Pods. Refuses to believe a single one: an API server that has just begun refuses everybody, and so may a webhook.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

/// Refusals must go on for so long. A hold looks every 2 s; kube-apiserver's caches are filled within seconds.
const REFUSED_FOR: Duration = Duration::from_secs(10);
/// Refusals that are further apart say nothing of the time between them: a look, its limit, and one that was not answered.
const APART: Duration = Duration::from_secs(6);

/// Refusals in a row.
#[derive(Debug, Default)]
pub(crate) struct LostRights(Cell<Option<Refusals>>);

#[derive(Debug, Clone, Copy)]
struct Refusals {
    first: Instant,
    last: Instant,
}

impl LostRights {
    /// Another refusal; whether by now the rights are lost for good.
    pub(crate) fn refused(&self) -> bool {
        let now = Instant::now();
        let before = self.0.get().filter(|refusals| now - refusals.last <= APART);
        let first = before.map_or(now, |refusals| refusals.first);
        self.0.set(Some(Refusals { first, last: now }));
        now - first >= REFUSED_FOR
    }

    /// An answer.
    pub(crate) fn answered(&self) {
        self.0.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_refusals_that_go_on_count() {
        let rights = LostRights::default();
        let after = async |seconds| {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            rights.refused()
        };
        for seconds in [0, 2, 2, 2, 2] {
            assert!(!after(seconds).await);
        }
        assert!(after(2).await);
        rights.answered();
        for seconds in [2, 2, 2, 2, 6, 7, 2, 2, 2, 2] {
            assert!(!after(seconds).await || seconds == 6);
        }
        assert!(after(2).await);
    }
}
