//! Stores the log, one segment after the other.

use std::convert::Infallible;
use std::time::Duration;

use crate::error::Error;
use crate::log::Log;
use crate::service::{Service, Task};
use crate::session::Session;

/// The part of the shutdown in which etcd-backup waits for etcd.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn upload(service: &Service, session: &Session) -> Infallible {
    let max_delay = crate::service::signed(service.settings.max_upload_delay);
    loop {
        let due = session.log.borrow().due(max_delay);
        match due.map(|due| due - service.now()) {
            Some(wait) if wait <= time::Duration::ZERO => {
                service.retry(Task::Upload, async || upload_next(service, session).await).await;
            }
            wait => {
                let wait = wait.map_or(Duration::MAX, time::Duration::unsigned_abs);
                let _either = tokio::time::timeout(wait, session.log_changed.notified()).await;
            }
        }
    }
}

async fn upload_next(service: &Service, session: &Session) -> Result<(), Error> {
    let Some(sealed) = session.change_log(|log| log.next_segment(&service.identity))? else { return Ok(()) };
    let segment = service.store()?.write_segment(&session.id, &sealed).await?;
    service.uploaded();
    session.change_timeline(|timeline| timeline.add_segment(segment));
    session.change_log(Log::stored);
    Ok(())
}

/// Waits until the running tasks have stored everything that etcd has now.
pub(crate) async fn flush(service: &Service, session: &Session) {
    let catch_up = async {
        if let Ok(member) = session.connect(service).await {
            session.until_log(|log| log.received() >= Some(member.revision())).await;
        }
    };
    let _in_time = tokio::time::timeout(CATCH_UP_TIMEOUT, catch_up).await;
    drain(session).await;
}

/// Waits until everything that was received before the call is stored.
pub(crate) async fn drain(session: &Session) {
    let received = session.log.borrow().received().unwrap_or_default();
    session.change_log(|log| log.flush_to(received));
    session.until_log(|log| log.is_empty() || session.timeline.borrow().last_logged() >= received).await;
}
