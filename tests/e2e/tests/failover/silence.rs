//! For how long no API server answered: then nobody can take a lease, however quickly the old one was handed on.

use std::convert::Infallible;
use std::time::Duration;

use kube::Client;
use test_harness::lease_holder;
use tokio::time::{Instant, sleep};

/// Heard since it was made.
pub(crate) struct Silence {
    answered: Instant,
    longest: Duration,
}

impl Silence {
    pub(crate) fn since(moment: Instant) -> Self {
        Self { answered: moment, longest: Duration::ZERO }
    }

    /// Asks for a lease, which etcd must confirm, again and again. May be dropped at any time.
    pub(crate) async fn listen(&mut self, client: &Client, lease: &str) -> Infallible {
        loop {
            if lease_holder(client, lease).await.is_ok() {
                self.longest = self.longest();
                self.answered = Instant::now();
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// The longest so far, which may go on.
    pub(crate) fn longest(&self) -> Duration {
        self.longest.max(self.answered.elapsed())
    }
}
