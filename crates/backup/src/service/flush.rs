//! Stores etcd's current revision on request, before a move or a restore in place.

use std::time::Duration;

use supervisor_runtime::StoredState;

use crate::service::error::Error;
use crate::service::session::Session;
use crate::service::state::Service;
use crate::service::{keys, upload};
use crate::store::Target;

const LOG_TIMEOUT: Duration = Duration::from_secs(60);

/// Stores etcd's current revision, and checks that the store has all that its restore needs.
pub(crate) async fn store_last_write(service: &Service) -> Result<StoredState, Error> {
    service.in_session(flush).await
}

async fn flush(service: &Service, session: &Session) -> Result<StoredState, Error> {
    // The read is linearizable, so the revision covers every acknowledged write.
    let revision = session.connect(&*service.environment).await?.revision();
    let target = Target::Revision(revision);
    let store = async {
        keys::flush(service).await;
        while !session.log.borrow().has_received(revision) || session.timeline.borrow().plan(target).is_err()
        {
            upload::flush(service, session).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    if tokio::time::timeout(LOG_TIMEOUT, store).await.is_err() {
        let why = service.failure().unwrap_or_else(|| "the backup is catching up".to_owned());
        return Err(Error::NotStored { revision, timeout: LOG_TIMEOUT, why });
    }
    // A restore sees the store, which may have lost objects that this process has written.
    let catalog = service.store()?.catalog().await?;
    if let Some(newer) = catalog.newest(&service.settings.cluster).filter(|it| it.id != session.id) {
        return Err(Error::NewerTimeline(newer.id.clone()));
    }
    catalog.plan(Some(&session.id), target).map_err(|error| Error::NotRestorable {
        store: service.settings.store.url.object(""),
        reason: Box::new(error),
    })?;
    Ok(StoredState { timeline: session.id.clone(), revision })
}
