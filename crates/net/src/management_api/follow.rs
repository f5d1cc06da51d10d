//! Follows one named object by reading and then watching it, with unlimited retries.

use std::time::Duration;

use base_wait::{Backoff, jitter};
use futures_util::StreamExt as _;
use kube::api::{WatchEvent, WatchParams};
use tokio::time::Instant;

use crate::management_api::object::{Object, find, with_timeout};
use crate::management_api::{ManagementApi, ManagementError};

/// The server-side watch timeout, before jitter. Restarting the watch regularly bounds how long it
/// can hang. kube allows less than 295 s.
const WATCH_TIMEOUT: Duration = Duration::from_secs(240);
/// How much longer than the server the client waits.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// Watches from the current state. The first event is the object, if it exists by then. The
/// object's own resource version would be rejected as too old after an API server has restarted.
const FROM_NOW: &str = "";
/// An object that a new watch has not reported in this time may have been deleted just before.
const FIRST_EVENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Only a watch that has lasted this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(30);

/// An update about the followed object.
#[derive(Debug)]
pub enum Followed<K> {
    /// The current state of the object.
    Present(Box<K>),
    /// The object does not exist.
    Absent,
    /// The API is unavailable. The last known state may still be current.
    Unavailable(ManagementError),
}

/// Calls `on_update` with the current object, after every change, and every four to five minutes
/// while the object exists. Drop the future to stop.
pub async fn follow<K: Object>(api: &ManagementApi, name: &str, mut on_update: impl FnMut(Followed<K>)) -> ! {
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
    let mut warned_forbidden = false;
    loop {
        match find::<K>(api, name).await {
            Ok(found) => {
                let mut exists = found.is_some();
                on_update(found.map_or(Followed::Absent, |object| Followed::Present(Box::new(object))));
                let result = loop {
                    let began = Instant::now();
                    let result = watch(api, name, &mut exists, &mut on_update).await;
                    if began.elapsed() >= STABLE_AFTER {
                        backoff.reset();
                    }
                    // A watch that ran its full time is renewed without another read.
                    if result.is_err() || began.elapsed() < WATCH_TIMEOUT {
                        break result;
                    }
                };
                // Polling still picks up changes, so only this warning reveals the missing
                // permission.
                if let Some(error) = result.err().filter(|error| error.is_forbidden() && !warned_forbidden) {
                    warned_forbidden = true;
                    tracing::warn!(
                        error = error.summary(),
                        "missing RBAC permission to watch; falling back to polling"
                    );
                }
            }
            Err(error) => on_update(Followed::Unavailable(error)),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Runs one watch, and keeps `exists` up to date. The request timeout covers only the response
/// headers, which an API server sends immediately.
async fn watch<K: Object>(
    api: &ManagementApi,
    name: &str,
    exists: &mut bool,
    on_update: &mut impl FnMut(Followed<K>),
) -> Result<(), ManagementError> {
    let timeout = jitter(WATCH_TIMEOUT);
    let parameters =
        WatchParams::default().fields(&format!("metadata.name={name}")).timeout(timeout.as_secs() as u32);
    let objects = api.objects::<K>();
    let events = with_timeout::<K, _>("watch", api, name, objects.watch(&parameters, FROM_NOW)).await?;
    let mut events = std::pin::pin!(events);
    // TCP keepalive does not notice a hung server, or a dead one behind a live proxy.
    let end = Instant::now() + timeout + GRACE_PERIOD;
    let mut deadline = if *exists { Instant::now() + FIRST_EVENT_TIMEOUT } else { end };
    while let Ok(Some(Ok(event))) = tokio::time::timeout_at(deadline, events.next()).await {
        match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                (*exists, deadline) = (true, end);
                on_update(Followed::Present(Box::new(object)));
            }
            WatchEvent::Deleted(_) => {
                (*exists, deadline) = (false, end);
                on_update(Followed::Absent);
            }
            WatchEvent::Bookmark(_) => {}
            // The server is shutting down, for example.
            WatchEvent::Error(_) => break,
        }
    }
    Ok(())
}
