//! The state that the tasks share while they write one timeline.

use std::cell::RefCell;

use backup_store::{BaseName, StoreError, Timeline, TimelineInfo, whole_milliseconds};
use time::OffsetDateTime;
use tokio::sync::{Mutex, Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::environment::Member;
use crate::error::Error;
use crate::log::Log;
use crate::service::Service;

pub(crate) struct Session {
    /// The ID of the timeline.
    pub(crate) id: String,
    /// What the store has, as of the last listing and the writes since.
    pub(crate) timeline: watch::Sender<Timeline>,
    pub(crate) log: RefCell<Log>,
    pub(crate) log_changed: Notify,
    pub(crate) verified: RefCell<Verified>,
    /// Held while a base is written.
    pub(crate) bases: Mutex<()>,
    /// Held while objects are deleted or must stay.
    pub(crate) deletions: Mutex<()>,
    pub(crate) ended: CancellationToken,
}

/// What this process has read back.
#[derive(Debug, Default)]
pub(crate) struct Verified {
    pub(crate) base: Option<BaseName>,
    /// The last revision of the log.
    pub(crate) log: Option<i64>,
    /// When a verification last found no damage.
    pub(crate) at: Option<OffsetDateTime>,
    pub(crate) failure: Option<String>,
}

impl Session {
    /// Continues the newest timeline of this etcd cluster, unless that is `diverged`, or begins one.
    pub(crate) async fn open(service: &Service, diverged: Option<&str>) -> Result<Self, Error> {
        let store = service.store()?;
        let mut timelines = store.timelines().await?;
        timelines.retain(|info| info.cluster == service.settings.cluster);
        let etcd_cluster_id = service.environment.connect().await?.cluster_id();
        let own =
            timelines.iter().rfind(|it| (it.etcd_cluster_id, it.owner) == (etcd_cluster_id, service.owner));
        let now = whole_milliseconds(service.environment.wall_clock());
        let timeline = if let Some(info) = own.filter(|info| Some(info.to_string().as_str()) != diverged) {
            store.timeline(info.clone()).await?
        } else {
            // The newest timeline must sort last even if the clock is behind.
            let created =
                timelines.last().map_or(now, |it| now.max(it.created + time::Duration::MILLISECOND));
            let cluster = service.settings.cluster.clone();
            Timeline::new(TimelineInfo { cluster, created, etcd_cluster_id, owner: service.owner })
        };
        let log = if let Some(last) = timeline.segments.iter().map(|it| it.name).max_by_key(|it| it.last) {
            let witness = match store.read_segment(&timeline.id, last, &service.identity).await {
                Ok(mut revisions) => revisions.pop().and_then(|mut revision| revision.changes.pop()),
                // The first verification reports it.
                Err(StoreError::Damaged { .. }) => None,
                Err(error) => return Err(error.into()),
            };
            Log::new(Some(last.last), witness, service.now() - (now - last.until).max(time::Duration::ZERO))
        } else {
            Log::new(timeline.bases.last().map(|base| base.name.start), None, service.now())
        };
        tracing::info!(timeline = timeline.id, after = log.received(), "backing up");
        Ok(Self {
            id: timeline.id.clone(),
            timeline: watch::Sender::new(timeline),
            log: RefCell::new(log),
            log_changed: Notify::new(),
            verified: RefCell::default(),
            bases: Mutex::default(),
            deletions: Mutex::default(),
            ended: CancellationToken::new(),
        })
    }

    /// Connects to etcd. Fails if it is another cluster, or if its volumes were set back.
    pub(crate) async fn connect(&self, service: &Service) -> Result<Box<dyn Member>, Error> {
        let (cluster_id, stored) = {
            let timeline = self.timeline.borrow();
            (timeline.info.etcd_cluster_id, timeline.highest_revision())
        };
        let (received, witness) = {
            let log = self.log.borrow();
            (log.received().unwrap_or_default(), log.witness().cloned())
        };
        let member = service.environment.connect().await?;
        if member.cluster_id() != cluster_id || member.revision() < stored.max(received) {
            return Err(Error::Diverged);
        }
        // After being set back, etcd may have passed the revision again with other content.
        match witness {
            Some(change) if member.contradicts(received, &change).await? => Err(Error::Diverged),
            _ => Ok(member),
        }
    }

    pub(crate) fn change_timeline(&self, change: impl FnOnce(&mut Timeline)) {
        self.timeline.send_modify(change);
    }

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

    /// Records the end of a verification.
    pub(crate) fn verified(&self, service: &Service, failure: Option<String>) {
        let mut verified = self.verified.borrow_mut();
        if failure.is_none() {
            verified.at = Some(service.environment.wall_clock());
        }
        verified.failure = failure;
    }
}
