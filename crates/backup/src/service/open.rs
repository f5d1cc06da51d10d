//! Opens a session from what the store already has.

use std::cell::{Cell, RefCell};

use tokio::sync::{Mutex, Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::service::error::Error;
use crate::service::log::Log;
use crate::service::session::Session;
use crate::service::state::Service;
use crate::service::witness::Witness;
use crate::store::{StoreError, Timeline, TimelineInfo, whole_milliseconds};

/// Continues the newest timeline of this etcd cluster, unless that is `diverged`, or begins one.
pub(crate) async fn open(service: &Service, diverged: Option<&str>) -> Result<Session, Error> {
    let store = service.store()?;
    let mut timelines = store.timelines().await?;
    timelines.retain(|info| info.cluster == service.settings.cluster);
    let etcd_cluster_id = service.environment.connect().await?.cluster_id();
    let own = timelines.iter().rfind(|it| (it.etcd_cluster_id, it.owner) == (etcd_cluster_id, service.owner));
    service.read_store_clock().await?;
    let timeline = if let Some(info) = own.filter(|info| Some(info.to_string().as_str()) != diverged) {
        store.timeline(info.clone()).await?
    } else {
        // The newest timeline must sort last even if the clock is behind.
        let now = whole_milliseconds(service.time().time);
        let created = timelines.last().map_or(now, |it| now.max(it.created + time::Duration::MILLISECOND));
        let cluster = service.settings.cluster.clone();
        let info =
            TimelineInfo { cluster, created, etcd_cluster_id, owner: service.owner, tag: String::new() };
        Timeline::new(service.key.tag_timeline(info))
    };
    service
        .clock
        .borrow_mut()
        .has_passed(timeline.last_active().unwrap_or(timeline.info.created), service.now());
    let log = stored_log(service, &timeline).await?;
    tracing::info!(timeline = timeline.id, after = log.received(), "backing up");
    Ok(Session {
        id: timeline.id.clone(),
        timeline: watch::Sender::new(timeline),
        restorable_at: Cell::new(log.complete_at()),
        coverage: RefCell::default(),
        log: RefCell::new(log),
        log_changed: Notify::new(),
        verified: RefCell::default(),
        bases: Mutex::default(),
        deletions: Mutex::default(),
        ended: CancellationToken::new(),
    })
}

/// Returns a log that continues after the last stored revision.
async fn stored_log(service: &Service, timeline: &Timeline) -> Result<Log, Error> {
    let bases = timeline.bases.iter().map(|base| base.manifest.point.revision);
    let last = bases.fold(timeline.last_logged(), i64::max);
    let base = timeline.bases.last().map(|base| base.manifest.context.current_at);
    let mut complete_at = base.max(timeline.checkpoints.last().map(|it| it.time));
    let (mut witness, mut wanted) = (Witness::default(), last);
    while !witness.is_complete()
        && let Some(segment) =
            timeline.segments.iter().rfind(|it| (it.name.first..=it.name.last).contains(&wanted))
    {
        let revisions =
            match service.store()?.read_segment(&timeline.id, segment.name, &service.key.identity).await {
                // A verification reports it.
                Err(StoreError::Damaged { .. }) => break,
                read => read?,
            };
        for revision in revisions.iter().rev() {
            witness.prepend(revision.number, &revision.changes);
            complete_at = complete_at.max(Some(revision.not_before));
        }
        wanted = segment.name.first - 1;
    }
    let age = service.time().latest - complete_at.unwrap_or(timeline.info.created);
    Ok(Log::new((last > 0).then_some(last), witness, service.now() - age.max(time::Duration::ZERO)))
}
