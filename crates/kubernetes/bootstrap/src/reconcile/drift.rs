//! Watches reconciled objects, so that an idle cluster needs no rounds (ADR 43).

use std::pin::pin;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt as _};
use kube::api::{DynamicObject, WatchEvent, WatchParams};
use tokio::time::timeout;

use super::desired::Desired;
use super::subset::contains_fields;
use super::{Reconciler, api, is_managed};

/// A watch starts with an event for the object. Without that event, the object is missing.
const FIRST_EVENT_TIMEOUT: Duration = Duration::from_secs(5);
/// A watch of a frozen API server or a dead machine stays silent, so none is trusted for longer.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

/// Resolves when an object in `list` may differ from its desired state, which includes any failure
/// of a watch. It resolves after a minute at the latest.
pub(crate) async fn until_drift(reconciler: &Reconciler, list: &[Desired]) {
    // The next round reports why no client can be created.
    let Ok(client) = &reconciler.watching_client() else { return };
    let watch = async |desired: &Desired| {
        let by_name = format!("metadata.name={}", desired.name);
        let parameters = WatchParams::default().fields(&by_name).disable_bookmarks();
        let api = api(client, desired);
        // With the resource version 0, the API server answers from its cache. A cache that is behind
        // causes at most one needless round.
        if let Ok(Ok(events)) = timeout(FIRST_EVENT_TIMEOUT, api.watch(&parameters, "0")).await {
            until_differs(desired, events).await;
        }
    };
    let mut watches: FuturesUnordered<_> = list.iter().map(watch).collect();
    let _first = timeout(RESYNC_INTERVAL, watches.next()).await;
}

async fn until_differs(
    desired: &Desired,
    events: impl Stream<Item = kube::Result<WatchEvent<DynamicObject>>>,
) {
    let mut events = pin!(events);
    let mut event = if desired.exists {
        timeout(FIRST_EVENT_TIMEOUT, events.next()).await.unwrap_or_default()
    } else {
        events.next().await
    };
    while let Some(Ok(WatchEvent::Added(live) | WatchEvent::Modified(live))) = &event
        && is_as_desired(desired, live)
    {
        event = events.next().await;
    }
}

fn is_as_desired(desired: &Desired, live: &DynamicObject) -> bool {
    if desired.exists {
        serde_json::to_value(live).is_ok_and(|live| contains_fields(&live, &desired.body))
    } else {
        !is_managed(live)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;
    use crate::rbac::components::issuer_discovery;

    /// Returns whether drift is reported after `events`, while the watch stays open.
    async fn drifts(desired: &Desired, events: Vec<WatchEvent<DynamicObject>>) -> bool {
        let events = stream::iter(events).map(Ok).chain(stream::pending());
        timeout(RESYNC_INTERVAL, until_differs(desired, events)).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn changes_deletions_missing_objects_and_closed_watches_are_drift() {
        let (present, absent) = (issuer_discovery(true), issuer_discovery(false));
        let live: DynamicObject = serde_json::from_value(present.body.clone()).unwrap();
        let added = || WatchEvent::Added(live.clone());
        let mut edited = live.clone();
        edited.data["subjects"] = serde_json::json!([]);
        assert!(!drifts(&present, vec![added(), WatchEvent::Modified(live.clone())]).await);
        assert!(drifts(&present, vec![added(), WatchEvent::Modified(edited)]).await);
        assert!(drifts(&present, vec![added(), WatchEvent::Deleted(live.clone())]).await);
        assert!(drifts(&present, vec![]).await);
        assert!(!drifts(&absent, vec![]).await);
        assert!(!drifts(&absent, vec![added()]).await, "the object belongs to a user");
        let closed = until_differs(&present, stream::iter([Ok(added())]));
        timeout(FIRST_EVENT_TIMEOUT, closed).await.unwrap();
    }
}
