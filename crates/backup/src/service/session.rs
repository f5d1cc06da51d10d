//! The state that the tasks share while they write one timeline.

use std::cell::{Cell, RefCell};

use pki_age::Identity;
use time::OffsetDateTime;
use tokio::sync::{Mutex, Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::service::clock::Moment;
use crate::service::environment::{Environment, Member};
use crate::service::error::Error;
use crate::service::log::Log;
use crate::store::{Range, Timeline};

pub(crate) struct Session {
    /// The ID of the timeline.
    pub(crate) id: String,
    /// The data identity of the timeline.
    pub(crate) identity: Identity,
    /// What the store has, as of the last listing and the writes since.
    pub(crate) timeline: watch::Sender<Timeline>,
    /// Cached until the timeline changes.
    pub(crate) coverage: RefCell<Option<Coverage>>,
    pub(crate) log: RefCell<Log>,
    pub(crate) log_changed: Notify,
    /// Every change before this moment could be restored when the status was last reported.
    pub(crate) restorable_at: Cell<Moment>,
    pub(crate) verified: RefCell<Verified>,
    /// Held while a base is written.
    pub(crate) bases: Mutex<()>,
    /// Held while objects are deleted or must stay.
    pub(crate) deletions: Mutex<()>,
    /// Canceled when the timeline is no longer continued.
    pub(crate) ended: CancellationToken,
}

/// What a timeline can restore. Computing it reads the names of all segments.
#[derive(Debug)]
pub(crate) struct Coverage {
    pub(crate) ranges: Vec<Range>,
    /// Whether the changes that are logged now have no base.
    pub(crate) is_cut_off: bool,
}

/// The results of verifications.
#[derive(Debug, Default)]
pub(crate) struct Verified {
    /// When a verification last found no damage.
    pub(crate) at: Option<OffsetDateTime>,
    /// The damage that was found last.
    pub(crate) failure: Option<Damage>,
}

/// The first finding of a verification.
#[derive(Debug)]
pub(crate) struct Damage {
    pub(crate) description: String,
    pub(crate) found_at: Moment,
}

impl Session {
    /// Connects to etcd. Fails if it is another cluster, or has a lower revision than the backup.
    pub(crate) async fn connect(&self, environment: &dyn Environment) -> Result<Box<dyn Member>, Error> {
        let cluster_id = self.timeline.borrow().info.etcd_cluster_id;
        let stored = self.timeline.borrow().highest_revision();
        let received = self.log.borrow().received().unwrap_or_default();

        let member = environment.connect().await?;
        if member.cluster_id() != cluster_id || member.revision() < stored.max(received) {
            return Err(Error::Diverged);
        }
        Ok(member)
    }

    /// Changes the timeline, wakes its subscribers and discards the cached coverage.
    pub(crate) fn change_timeline(&self, change: impl FnOnce(&mut Timeline)) {
        self.timeline.send_modify(change);
        self.coverage.take();
    }

    /// Changes the log, and wakes the tasks that wait for it.
    pub(crate) fn change_log<T>(&self, change: impl FnOnce(&mut Log) -> T) -> T {
        let result = change(&mut self.log.borrow_mut());
        self.log_changed.notify_waiters();
        result
    }

    pub(crate) async fn until_log(&self, condition: impl Fn(&Log) -> bool) {
        while !condition(&self.log.borrow()) {
            self.log_changed.notified().await;
        }
    }
}
