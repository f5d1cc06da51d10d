//! Follows one named object or a list of objects by reading and then watching, with unlimited retries.

use std::collections::BTreeMap;
use std::time::Duration;

use base_wait::{Backoff, jitter};
use futures_util::StreamExt as _;
use kube::ResourceExt as _;
use kube::api::{ListParams, WatchEvent, WatchParams};
use tokio::time::Instant;

use crate::management_api::object::{Object, find, send_guarded};
use crate::management_api::{ManagementApi, ManagementError};

/// The server-side watch timeout, before jitter. Restarting the watch regularly bounds how long it
/// can hang. kube allows less than 295 s.
const WATCH_TIMEOUT: Duration = Duration::from_secs(240);
/// How much longer than the server the client waits.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The resource version for a watch from the current state. The first event is the object, if
/// it exists by then. The object's own resource version would be rejected as too old after an API
/// server has restarted.
const FROM_NOW: &str = "";
/// How long a new watch may take to report an object that is believed to exist. A deletion just
/// before the watch causes no event, so after this time the watch ends and the object is read
/// again.
const FIRST_EVENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Only a watch that has lasted this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(30);
/// The longest pause before a forbidden list is tried again.
const FORBIDDEN_RETRY: Duration = Duration::from_secs(120);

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
                let found_object = found.is_some();
                on_update(found.map_or(Followed::Absent, |object| Followed::Present(Box::new(object))));
                let result = keep_watching(api, name, found_object, &mut backoff, &mut on_update).await;

                // Polling still picks up changes, so only this warning reveals the missing
                // permission.
                if let Err(error) = result
                    && error.is_forbidden()
                    && !warned_forbidden
                {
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

/// Watches the object until a watch fails or ends early, after which the caller must read it again.
/// A watch that ran its full time is renewed without a read. `exists` is the result of the last
/// read.
async fn keep_watching<K: Object>(
    api: &ManagementApi,
    name: &str,
    mut exists: bool,
    backoff: &mut Backoff,
    on_update: &mut impl FnMut(Followed<K>),
) -> Result<(), ManagementError> {
    loop {
        let began = Instant::now();
        let result = watch(api, name, &mut exists, on_update).await;
        if began.elapsed() >= STABLE_AFTER {
            backoff.reset();
        }
        if result.is_err() || began.elapsed() < WATCH_TIMEOUT {
            return result;
        }
    }
}

/// Calls `on_update` with all objects that match the label selector, by name, and again after every change.
/// After an error, the last objects may still be current. Drop the future to stop.
pub async fn follow_all<K: Object>(
    api: &ManagementApi,
    labels: &str,
    mut on_update: impl FnMut(Result<&BTreeMap<String, K>, ManagementError>),
) -> ! {
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
    let mut forbidden_backoff = Backoff::new(Duration::from_secs(1), FORBIDDEN_RETRY);

    loop {
        let began = Instant::now();
        let error = list_and_watch(api, labels, &mut on_update).await.err();
        if began.elapsed() >= STABLE_AFTER {
            backoff.reset();
        }

        let is_forbidden = error.as_ref().is_some_and(ManagementError::is_forbidden);
        if let Some(error) = error {
            on_update(Err(error));
        }
        let pause = if is_forbidden { forbidden_backoff.next_delay() } else { backoff.next_delay() };
        tokio::time::sleep(pause).await;
    }
}

/// Lists the objects, and then watches them until a watch fails or ends early. A watch that ran its
/// full time is renewed without another list.
async fn list_and_watch<K: Object>(
    api: &ManagementApi,
    labels: &str,
    on_update: &mut impl FnMut(Result<&BTreeMap<String, K>, ManagementError>),
) -> Result<(), ManagementError> {
    let objects = api.objects::<K>();
    let parameters = ListParams::default().labels(labels);
    let list = send_guarded::<K, _>("list", api, labels, objects.list(&parameters)).await?;
    let mut listed = Listed {
        version: list.metadata.resource_version.unwrap_or_default(),
        by_name: list.items.into_iter().map(|it| (it.name_any(), it)).collect(),
    };
    on_update(Ok(&listed.by_name));

    loop {
        let began = Instant::now();
        let parameters = WatchParams::default().labels(labels);
        let from = listed.version.clone();
        let on_event = |event: WatchEvent<K>| listed.apply(event, on_update);
        watch_events(api, labels, parameters, from, None, on_event).await?;
        if began.elapsed() < WATCH_TIMEOUT {
            return Ok(());
        }
    }
}

/// The result of a list, kept up to date by the events of a watch.
struct Listed<K> {
    /// The resource version from which the next watch continues.
    version: String,
    by_name: BTreeMap<String, K>,
}

impl<K: Object> Listed<K> {
    /// Applies `event`, and calls `on_update` if it is about an object.
    fn apply(
        &mut self,
        event: WatchEvent<K>,
        on_update: &mut impl FnMut(Result<&BTreeMap<String, K>, ManagementError>),
    ) {
        match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                self.version = object.resource_version().unwrap_or_default();
                self.by_name.insert(object.name_any(), object);
                on_update(Ok(&self.by_name));
            }
            WatchEvent::Deleted(object) => {
                self.version = object.resource_version().unwrap_or_default();
                self.by_name.remove(&object.name_any());
                on_update(Ok(&self.by_name));
            }
            WatchEvent::Bookmark(bookmark) => self.version = bookmark.metadata.resource_version,
            WatchEvent::Error(_) => {}
        }
    }
}

/// Runs one watch of a named object, and keeps `exists` up to date.
async fn watch<K: Object>(
    api: &ManagementApi,
    name: &str,
    exists: &mut bool,
    on_update: &mut impl FnMut(Followed<K>),
) -> Result<(), ManagementError> {
    let parameters = WatchParams::default().fields(&format!("metadata.name={name}"));
    let first_within = exists.then_some(FIRST_EVENT_TIMEOUT);

    let on_event = |event: WatchEvent<K>| {
        if let Some(update) = update_from(event) {
            *exists = matches!(update, Followed::Present(_));
            on_update(update);
        }
    };
    watch_events(api, name, parameters, FROM_NOW.to_owned(), first_within, on_event).await
}

/// Returns what `event` says about the followed object, if anything.
fn update_from<K: Object>(event: WatchEvent<K>) -> Option<Followed<K>> {
    match event {
        WatchEvent::Added(object) | WatchEvent::Modified(object) => Some(Followed::Present(Box::new(object))),
        WatchEvent::Deleted(_) => Some(Followed::Absent),
        WatchEvent::Bookmark(_) | WatchEvent::Error(_) => None,
    }
}

/// Runs one watch from a resource version. It ends early if no object arrives in `first_within`.
///
/// Fails only if the watch cannot be started. A broken or silent stream just ends the watch,
/// because the callers read the current state again after an early end.
///
/// The request timeout covers only the response headers, which an API server sends immediately.
async fn watch_events<K: Object>(
    api: &ManagementApi,
    what: &str,
    parameters: WatchParams,
    from: String,
    first_within: Option<Duration>,
    mut on_event: impl FnMut(WatchEvent<K>),
) -> Result<(), ManagementError> {
    let timeout = jitter(WATCH_TIMEOUT);
    let objects = api.objects::<K>();
    let parameters = parameters.timeout(timeout.as_secs() as u32);
    let events = send_guarded::<K, _>("watch", api, what, objects.watch(&parameters, &from)).await?;
    let mut events = std::pin::pin!(events);

    // TCP keepalive does not notice a hung server, or a dead one behind a live proxy.
    let end = Instant::now() + timeout + GRACE_PERIOD;
    let mut deadline = first_within.map_or(end, |time| Instant::now() + time);
    while let Ok(Some(Ok(event))) = tokio::time::timeout_at(deadline, events.next()).await {
        match event {
            // The server is shutting down, for example.
            WatchEvent::Error(_) => break,
            WatchEvent::Bookmark(_) => {}
            // An object has arrived, so `first_within` no longer applies.
            _ => deadline = end,
        }
        on_event(event);
    }
    Ok(())
}
