//! Polls the etcd Pods during a change, to record their replacement order and availability.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::core::v1::Pod;
use kube::api::Api;
use test_harness::hosted::pod_views;
use tokio::task::JoinSet;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The observations so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    /// The members, in the order in which their Pods were replaced.
    pub(crate) replaced: Vec<String>,
    /// The most members that were missing, not ready or terminating at the same time.
    pub(crate) max_unavailable: usize,
    present: BTreeMap<String, String>,
}

impl Observed {
    fn observe(&mut self, pods: &BTreeMap<String, (String, bool)>, wanted: usize) {
        let serve = pods.values().filter(|(_, serves)| *serves).count();
        self.max_unavailable = self.max_unavailable.max(wanted.saturating_sub(serve));
        for (name, (uid, _)) in pods {
            let before = self.present.insert(name.clone(), uid.clone());
            if before.is_some_and(|before| before != *uid) {
                self.replaced.push(name.clone());
            }
        }
    }
}

/// Polls until it is dropped.
pub(crate) struct PodTracker {
    seen: Arc<Mutex<Observed>>,
    _polling: JoinSet<()>,
}

impl PodTracker {
    /// Starts tracking a release that should have `wanted` members.
    pub(crate) fn follow(pods: Api<Pod>, release: &str, wanted: usize) -> Self {
        let seen = Arc::new(Mutex::new(Observed::default()));
        let (reported, release) = (Arc::clone(&seen), release.to_owned());
        let mut polling = JoinSet::new();
        polling.spawn(async move {
            loop {
                let mut views = pod_views(&pods, &release).await;
                views.retain(|view| view.component == Component::Etcd.name());
                let views =
                    views.into_iter().map(|view| (view.name, (view.uid, view.ready && !view.terminating)));
                reported.lock().unwrap().observe(&views.collect(), wanted);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        Self { seen, _polling: polling }
    }

    pub(crate) fn observations(&self) -> Observed {
        self.seen.lock().unwrap().clone()
    }
}
