//! Reports a newer timeline with this control plane's name, such as that of a rehearsed restore
//! (`docs/design/backup.md#failing-backups`).
//!
//! If this control plane is lost, a restore cannot tell which of the two timelines is meant.

use std::convert::Infallible;
use std::time::Duration;

use net::health::{Problem, Reason};

use crate::service::error::Error;
use crate::service::session::Session;
use crate::service::state::Service;

/// The longest time between two checks. A check that finds nothing costs one request to the store.
const CHECK_INTERVAL: Duration = Duration::from_mins(5);
const REMEDY: &str = "give the other control plane its own backup.url or remove it, and then delete that \
                      timeline's folder from the store if you do not need it";

pub(crate) async fn monitor(service: &Service, session: &Session) -> Infallible {
    loop {
        // The verification reports a store that cannot be listed.
        drop(Box::pin(find_and_report(service, session)).await);
        tokio::time::sleep(CHECK_INTERVAL.min(service.settings.verify_interval)).await;
    }
}

/// Updates the problem in the status, and returns the ID of the newer timeline if there is one.
pub(crate) async fn find_and_report(service: &Service, session: &Session) -> Result<Option<String>, Error> {
    let newer = find(service, session).await?;
    let problem = newer.as_ref().map(|id| {
        let message = format!("the store has the newer timeline {id} with this control plane's name");
        Problem::new(Reason::BackupAmbiguous, message, REMEDY)
    });
    service.registry.problem("newerTimeline", problem);
    Ok(newer)
}

/// Returns the ID of a timeline that has data and this control plane's name, and began after its
/// own.
async fn find(service: &Service, session: &Session) -> Result<Option<String>, Error> {
    let store = service.store()?;
    let own = session.timeline.borrow().info.clone();

    for info in store.timelines().await? {
        if info.cluster == own.cluster && info.created > own.created {
            let timeline = store.timeline(info).await?;
            if timeline.has_data() {
                return Ok(Some(timeline.id));
            }
        }
    }
    Ok(None)
}
