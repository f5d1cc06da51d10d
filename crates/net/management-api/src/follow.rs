//! Follows one named object by reading and then watching it, with unlimited retries.

use std::time::Duration;

use base_wait::Backoff;
use futures_util::StreamExt as _;
use kube::api::{WatchEvent, WatchParams};

use crate::object::{Object, find, with_timeout};
use crate::{ManagementApi, ManagementError};

/// The server-side watch timeout. Restarting the watch regularly bounds how long it can hang.
const WATCH_SECONDS: u32 = 240;
/// The client-side timeout between events, which is longer than any watch.
const EVENT_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 30);
/// Watches from the current state. The first event is the object, if it exists by then.
const FROM_NOW: &str = "";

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

/// Calls `on_update` with the current object and after every change. Drop the future to stop.
pub async fn follow<K: Object>(api: &ManagementApi, name: &str, mut on_update: impl FnMut(Followed<K>)) -> ! {
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
    let mut warned_forbidden = false;
    loop {
        match find::<K>(api, name).await {
            Ok(found) => {
                let version = found.as_ref().and_then(|object| object.meta().resource_version.clone());
                on_update(found.map_or(Followed::Absent, |object| Followed::Present(Box::new(object))));
                // A missing object has no resource version. The watch reports it when it is
                // created.
                match watch(api, name, version.as_deref().unwrap_or(FROM_NOW), &mut on_update).await {
                    Ok(true) => backoff.reset(),
                    // Polling still picks up changes, so only this warning reveals the missing
                    // permission.
                    Err(error) if error.is_forbidden() && !warned_forbidden => {
                        warned_forbidden = true;
                        tracing::warn!(
                            error = error.summary(),
                            "missing RBAC permission to watch; falling back to polling"
                        );
                    }
                    Ok(false) | Err(_) => {}
                }
            }
            Err(error) => on_update(Followed::Unavailable(error)),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Returns whether any event arrived. The request timeout covers only the response headers, which
/// an API server sends immediately.
async fn watch<K: Object>(
    api: &ManagementApi,
    name: &str,
    version: &str,
    on_update: &mut impl FnMut(Followed<K>),
) -> Result<bool, ManagementError> {
    let parameters = WatchParams::default().fields(&format!("metadata.name={name}")).timeout(WATCH_SECONDS);
    let objects = api.objects::<K>();
    let events = with_timeout::<K, _>("watch", api, name, objects.watch(&parameters, version)).await?;
    let mut events = std::pin::pin!(events);
    let mut received = false;
    // If the server's machine dies, the stream stalls without being closed.
    while let Ok(Some(Ok(event))) = tokio::time::timeout(EVENT_TIMEOUT, events.next()).await {
        received = true;
        match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                on_update(Followed::Present(Box::new(object)));
            }
            WatchEvent::Deleted(_) => on_update(Followed::Absent),
            WatchEvent::Bookmark(_) => {}
            // The resource version is too old, or the server is shutting down. Read again.
            WatchEvent::Error(_) => break,
        }
    }
    Ok(received)
}
