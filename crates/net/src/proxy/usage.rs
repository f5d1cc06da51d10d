//! Tells a proxy's monitor what the clients' connections have seen.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// The open and the failed connections to the backends.
#[derive(Debug, Default)]
pub struct Usage {
    /// When each backend last sent anything. Its connections share the cell, so the reference dies
    /// with the last of them.
    open: RefCell<BTreeMap<SocketAddr, Weak<Cell<Instant>>>>,
    failed: RefCell<BTreeSet<SocketAddr>>,
    has_failed: Notify,
}

impl Usage {
    /// Counts `backend` as in use until the result is dropped. The caller stores the current time
    /// in the result whenever the backend sends something.
    pub fn connected(&self, backend: SocketAddr) -> Rc<Cell<Instant>> {
        let mut open = self.open.borrow_mut();
        open.retain(|_, it| it.strong_count() > 0);

        let shared = open.get(&backend).and_then(Weak::upgrade);
        let last_received = shared.unwrap_or_else(|| Rc::new(Cell::new(Instant::now())));
        open.insert(backend, Rc::downgrade(&last_received));
        last_received
    }

    /// Records that `backend` has sent something, if it is in use.
    pub fn received(&self, backend: SocketAddr) {
        if let Some(last_received) = self.open.borrow().get(&backend).and_then(Weak::upgrade) {
            last_received.set(Instant::now());
        }
    }

    /// Records that a connection to `backend` has failed, which causes a probe.
    pub fn failed(&self, backend: SocketAddr) {
        self.failed.borrow_mut().insert(backend);
        self.has_failed.notify_one();
    }

    /// Waits for a failed connection, and returns the backends that have had one since the last call.
    pub(crate) async fn take_failures(&self) -> BTreeSet<SocketAddr> {
        self.has_failed.notified().await;
        self.failed.take()
    }

    /// Returns when each backend with open connections last sent anything, as the time since `origin`.
    pub(crate) fn last_received(&self, origin: Instant) -> BTreeMap<SocketAddr, Duration> {
        let open = self.open.borrow();
        open.iter().filter_map(|(backend, at)| Some((*backend, at.upgrade()?.get() - origin))).collect()
    }
}
