//! The recovery state that lasts as long as the supervisor.

use std::cell::Cell;

use supervisor_runtime::Context;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::etcdutl::Etcdutl;

/// Shared by the recovery monitor, which runs with etcd, and the steps, which run between
/// processes.
pub(crate) struct Recovery {
    pub(super) context: Context,
    pub(super) etcdutl: Etcdutl,
    /// Whether the most recent etcd process applied its whole log to its database.
    pub(super) replayed: Cell<bool>,
    /// Held during each step, so that none runs in the middle of the commit of a restore in place.
    pub(super) steps: Mutex<()>,
    /// When a failed attempt at a staged restore was noticed.
    pub(super) restore_failed: Cell<Option<Instant>>,
    /// The number of [`Activity`] guards.
    activities: Cell<usize>,
}

/// Sets the signal `recovering` until it is dropped.
pub(super) struct Activity<'a>(&'a Recovery);

impl Drop for Activity<'_> {
    fn drop(&mut self) {
        self.0.set_activities(self.0.activities.get() - 1);
    }
}

impl Recovery {
    pub(crate) fn new(context: Context) -> Self {
        let etcdutl = Etcdutl::next_to(&context.child.program);
        Self {
            context,
            etcdutl,
            replayed: Cell::new(false),
            steps: Mutex::default(),
            restore_failed: Cell::new(None),
            activities: Cell::new(0),
        }
    }

    /// Reports work on a recovery until the result is dropped. The certificate authority does not
    /// replace etcd's Pods meanwhile (`docs/design/etcd.md#rollback`).
    pub(super) fn activity(&self) -> Activity<'_> {
        self.set_activities(self.activities.get() + 1);
        Activity(self)
    }

    fn set_activities(&self, count: usize) {
        self.activities.set(count);
        self.context.registry.signal(|it| it.recovering = count > 0);
    }
}
