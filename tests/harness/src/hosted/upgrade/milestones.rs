//! Tracks the phases of an upgrade, and asserts that API servers are upgraded before controllers.

use std::time::Duration;

use base_names::Component;
use management_cluster::ComponentVersions;

use super::CONTROLLERS;
use crate::hosted::pods::PodView;

/// When each phase was first observed, measured from `helm upgrade`.
#[derive(Debug, Default)]
pub(super) struct Milestones {
    first_new_api_server: Option<Duration>,
    all_api_servers_new: Option<Duration>,
    first_new_controller: Option<Duration>,
    all_new: Option<Duration>,
}

impl Milestones {
    pub(super) fn observe(&mut self, pods: &[PodView], newer: &ComponentVersions, now: Duration) {
        let is_new = |pod: &&PodView| pod.image.ends_with(&newer.kubernetes);
        let of = |components: &[Component]| -> Vec<&PodView> {
            let named = |pod: &&PodView| components.iter().any(|component| component.name() == pod.component);
            pods.iter().filter(named).filter(|pod| pod.ready && !pod.terminating).collect()
        };
        let (servers, controllers) = (of(&[Component::KubeApiserver]), of(&CONTROLLERS));

        let old_server = servers.iter().find(|pod| !is_new(pod));
        let new_controller = controllers.iter().find(|pod| is_new(pod));
        assert!(
            old_server.is_none() || new_controller.is_none(),
            "a new controller before the last old API server is gone: {old_server:?} {new_controller:?}"
        );

        let note = |milestone: &mut Option<Duration>, reached: bool| {
            if reached {
                milestone.get_or_insert(now);
            }
        };
        note(&mut self.first_new_api_server, servers.iter().any(is_new));
        note(&mut self.all_api_servers_new, !servers.is_empty() && old_server.is_none());
        note(&mut self.first_new_controller, new_controller.is_some());
        note(
            &mut self.all_new,
            old_server.is_none() && !controllers.is_empty() && controllers.iter().all(is_new),
        );
    }
}
