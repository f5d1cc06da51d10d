//! Watches reconciled objects, so that an idle cluster needs no rounds
//! (`docs/design/supervisors.md#polling`).

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kube::api::{ListParams, WatchParams};
use tokio::time::timeout;

use super::Reconciler;
use super::desired::{Desired, MANAGED_BY};
use crate::bounded::{self, Projection, Query, api_path};

/// The longest wait for a change, in case a watch stalls. That is rare: TCP keepalive ends the watch of a
/// dead machine, and a supervisor kills a hung API server. The API server ends each watch after 290 s.
const RESYNC_INTERVAL: Duration = Duration::from_mins(4);

/// The watches that cover a list of objects, each with its path and its first resource version.
/// `None` if they cannot be started.
#[derive(Debug, Default)]
pub(crate) struct Drift(Option<Vec<(String, WatchParams, String)>>);

impl Drift {
    /// Call this before the round, so that no change during the round is missed.
    pub(crate) async fn from_now(reconciler: &Reconciler, list: &[Desired]) -> Self {
        // One watch covers all labeled objects of a kind.
        let selections: BTreeSet<_> = list
            .iter()
            .map(|Desired { resource, namespace, name, body, .. }| {
                let by_name =
                    format!("metadata.name={name},metadata.namespace={}", namespace.unwrap_or_default());
                let path = format!("{}/{}", api_path(resource.api_version()), resource.plural());
                (path, body["metadata"]["labels"][MANAGED_BY].is_null().then_some(by_name))
            })
            .collect();
        // The round reports why a request fails.
        let watches = async {
            let (client, mut watches) = (reconciler.client().ok()?, Vec::new());
            for (path, by_name) in selections {
                // The API server answers from its cache. A cache that is behind causes one needless round.
                let nothing = ListParams::default().fields("metadata.name=-").match_any();
                let mut query = Query::new(&path, nothing, Projection::new(&[], 0));
                let version = query.page(&client, &mut drop).await.ok()?;
                let selection = match by_name {
                    Some(fields) => WatchParams::default().fields(&fields),
                    None => WatchParams::default().labels(&format!("{MANAGED_BY}=pilothouse")),
                };
                watches.push((path, selection, version));
            }
            Some(watches)
        };
        Self(watches.await)
    }

    /// Resolves when an object may have changed, which includes any failure of a watch. It resolves
    /// after [`RESYNC_INTERVAL`] at the latest.
    pub(crate) async fn wait(self, reconciler: &Reconciler) {
        let (Some(watches), Ok(client)) = (&self.0, reconciler.watching_client()) else { return };
        let mut changes: FuturesUnordered<_> = watches
            .iter()
            .map(|(path, selection, version)| bounded::next_change(&client, path, selection.clone(), version))
            .collect();
        let _first = timeout(RESYNC_INTERVAL, changes.next()).await;
    }
}
