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

/// The longest wait for a change, in case a watch stalls. That is rare: TCP keepalive ends the
/// watch of a dead machine, and a supervisor kills a hung API server. The API server ends each
/// watch after 290 s.
const RESYNC_INTERVAL: Duration = Duration::from_mins(4);

/// The watches that cover a list of objects. `None` if they cannot be started, in which case
/// [`Drift::wait`] resolves at once.
#[derive(Debug, Default)]
pub(crate) struct Drift(Option<Vec<Watch>>);

#[derive(Debug)]
struct Watch {
    path: String,
    selection: WatchParams,
    /// The resource version after which changes count.
    version: String,
}

/// The objects that one watch covers.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Scope {
    /// The path of their kind.
    path: String,
    /// The field selector of a single object. `None` stands for all labeled objects of the kind.
    by_name: Option<String>,
}

impl Scope {
    fn of(desired: &Desired) -> Self {
        let Desired { resource, namespace, name, body, .. } = desired;
        let path = format!("{}/{}", api_path(resource.api_version()), resource.plural());
        if !body["metadata"]["labels"][MANAGED_BY].is_null() {
            return Self { path, by_name: None };
        }

        let fields = format!("metadata.name={name},metadata.namespace={}", namespace.unwrap_or_default());
        Self { path, by_name: Some(fields) }
    }
}

impl Drift {
    /// Reads the resource versions from which to watch `list`. Call this before the round, so that
    /// no change during the round is missed.
    pub(crate) async fn from_now(reconciler: &Reconciler, list: &[Desired]) -> Self {
        // The round reports why a request fails.
        let Ok(client) = reconciler.client() else { return Self(None) };

        let scopes: BTreeSet<Scope> = list.iter().map(Scope::of).collect();
        let mut watches = Vec::new();
        for Scope { path, by_name } in scopes {
            // No object has the name `-`, so this list returns only a resource version. The API
            // server answers from its cache. A cache that is behind causes one needless round.
            let nothing = ListParams::default().fields("metadata.name=-").match_any();
            let mut query = Query::new(&path, nothing, Projection::new(&[], 0));
            let Ok(version) = query.page(&client, &mut drop).await else { return Self(None) };

            let selection = match by_name {
                Some(fields) => WatchParams::default().fields(&fields),
                None => WatchParams::default().labels(&format!("{MANAGED_BY}=pilothouse")),
            };
            watches.push(Watch { path, selection, version });
        }
        Self(Some(watches))
    }

    /// Resolves when an object may have changed, which includes any failure of a watch. It resolves
    /// after [`RESYNC_INTERVAL`] at the latest.
    pub(crate) async fn wait(self, reconciler: &Reconciler) {
        let (Some(watches), Ok(client)) = (&self.0, reconciler.watching_client()) else { return };
        let mut changes: FuturesUnordered<_> = watches
            .iter()
            .map(|watch| bounded::next_change(&client, &watch.path, watch.selection.clone(), &watch.version))
            .collect();
        let _first = timeout(RESYNC_INTERVAL, changes.next()).await;
    }
}
