//! One of the two control planes that the same changes are made to, and one measurement of one change.
//! Refuses to treat them differently, but for where each says that it is whole.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use base_names::Component;
use hosted_tests::{HostedControlPlane, Load, PodView, Tenant, chart, node_of};
use management_cluster::ComponentVersions;
use serde::{Deserialize, Serialize};
use test_harness::{eventually, with_slow_polling};
use test_load::{Mix, Settings};
use tokio::time::{Instant, sleep};

use super::change::Change;
use super::elections;
use super::measured::Measured;
use super::{API_SERVERS, Much, WHOLE_LIMIT};
use crate::{floor, machine};

/// Clients begin with seventy handshakes and nothing but writes: what is killed in that second is killed under another load.
const LEAD_IN: Duration = Duration::from_secs(3);
/// What may still come of a change when all is whole again: endpoints that are told late, leases that run out.
const AFTERMATH: Duration = Duration::from_secs(5);
/// Of one run of the load, which ends by itself.
const LOAD_LIMIT: Duration = Duration::from_secs(700);
/// At the usual rate 50 writes a second, for which failed ones are limited (issue 5).
const MIX: Mix = Mix { reads: 70, lists: 5, writes: 21, deletes: 4 };

/// Whose control plane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// Plain Pods.
    Floor,
    /// Under our supervisors.
    Ours,
}

impl Kind {
    /// As tables call it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Floor => "plain Pods",
            Self::Ours => "Pilothouse",
        }
    }
}

/// A control plane.
pub(crate) struct Side<'a> {
    pub(crate) kind: Kind,
    pub(crate) tenant: &'a Tenant,
    pub(crate) plane: HostedControlPlane<'a>,
    /// What an upgrade goes to.
    pub(crate) newest: &'a ComponentVersions,
    /// Values that earlier changes have set: each upgrade repeats them.
    pub(crate) values: RefCell<BTreeMap<String, String>>,
    /// How many of its Pods are API servers, now.
    pub(crate) api_servers: Cell<usize>,
}

impl Side<'_> {
    /// Waits until all its Pods are Ready.
    pub(crate) async fn until_healthy(&self, limit: Duration) {
        let pods = self.plane.pods - API_SERVERS + self.api_servers.get();
        match self.kind {
            Kind::Floor => drop(self.plane.release.until_ready(pods, limit).await),
            Kind::Ours => HostedControlPlane { pods, ..self.plane }.until_healthy(limit).await,
        }
    }

    /// Waits until the controllers of a new one have seen to something: Ready they are before they have made their own accounts.
    pub(crate) async fn until_at_work(&self) -> Result<()> {
        const NAMESPACE: &str = "first-work";
        self.until_healthy(WHOLE_LIMIT).await;
        for line in
            [&["create", "namespace", NAMESPACE][..], &["delete", "namespace", NAMESPACE, "--wait=false"]]
        {
            self.plane.hosted.kubectl(1, line).await.map_err(anyhow::Error::msg)?;
        }
        self.until_cleared(NAMESPACE).await;
        Ok(())
    }

    /// Scales the API servers; returns as soon as that is ordered.
    pub(crate) async fn scale_api_servers(&self, replicas: usize) -> Result<()> {
        self.api_servers.set(replicas);
        match self.kind {
            Kind::Floor => {
                let (workload, namespace) = self.deployment(Component::KubeApiserver);
                let replicas = format!("--replicas={replicas}");
                self.plane.cluster.kubectl(["scale", &workload, &replicas, &namespace]).await?;
            }
            Kind::Ours => self.set("apiServer.replicas", &replicas.to_string()).await,
        }
        Ok(())
    }

    /// Load before, while and after the change.
    pub(crate) async fn measure(&self, change: Change, much: &Much) -> Result<Measured> {
        change.prepare(self).await?;
        let victim = change.victim(self).await?;
        let cluster = self.plane.cluster;
        // Clients sit on a node that stays.
        let node = victim.node().map_or(1, |node| node % 3 + 1);
        let fresh_clients = much.clients.div_ceil(10);
        let settings = Settings {
            clients: much.clients - fresh_clients,
            fresh_clients,
            rate: much.rate / f64::from(change.times_the_watches()),
            watches: much.watches * usize::from(change.times_the_watches()),
            // Fifty events for each write leave two cores no time for more than half of the requests.
            selective_watches: true,
            mix: MIX,
            duration: LOAD_LIMIT,
            ..Settings::new(self.plane.hosted.kubeconfig())
        };
        let namespace = settings.namespace.clone();
        let term = elections::term(self).await;
        let load = Load::start_with(cluster, node, self.plane.hosted, settings).await;
        sleep(LEAD_IN).await;
        load.mark(change.name());
        let began = Instant::now();
        let (made, busy) =
            machine::busy_during(with_slow_polling(Box::pin(change.make(self, &victim)))).await?;
        made?;
        let whole_after = began.elapsed();
        // Nothing is waited for: this is how long clients go on.
        sleep(AFTERMATH).await;
        let report = load.report().await;
        let elections = elections::term(self).await.saturating_sub(term);
        change.undo(self).await?;
        self.until_cleared(&namespace).await;
        Ok(Measured::new(&report, whole_after.as_secs_f64(), elections, busy))
    }

    /// Deleting what a load has made would take the processors from whoever is measured next.
    async fn until_cleared(&self, namespace: &str) {
        let line = ["wait", "--for=delete", "namespace", namespace];
        eventually("what the load has made is deleted", WHOLE_LIMIT, async || {
            self.plane.hosted.kubectl(1, &line).await
        })
        .await;
    }

    /// One more value for the next upgrade.
    pub(crate) fn also_set(&self, value: &str, to: &str) {
        self.values.borrow_mut().insert(value.to_owned(), to.to_owned());
    }

    /// `helm upgrade` with one more value; returns as soon as helm does.
    pub(crate) async fn set(&self, value: &str, to: &str) {
        self.also_set(value, to);
        let arguments: Vec<String> =
            self.values.borrow().iter().map(|(value, to)| format!("--set={value}={to}")).collect();
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        self.plane.release.upgrade(&chart(), &arguments).await;
    }

    /// `kubectl set image`, of one Deployment.
    pub(crate) async fn set_image(&self, component: Component, version: &str) -> Result<()> {
        let (workload, namespace) = self.deployment(component);
        let image = format!("*=registry.k8s.io/{component}:v{version}");
        self.plane.cluster.kubectl(["set", "image", &workload, &image, &namespace]).await?;
        Ok(())
    }

    /// A component's Deployment and its namespace, as kubectl takes them.
    fn deployment(&self, component: Component) -> (String, String) {
        let release = self.plane.release;
        let workload = format!("deployment/{}", release.objects().component(component));
        (workload, format!("--namespace={}", release.namespace()))
    }

    /// The member of etcd that leads.
    pub(crate) async fn etcd_leader(&self) -> Result<PodView> {
        if self.kind == Kind::Ours {
            return Ok(self.plane.etcd_leader().await);
        }
        for member in self.plane.pods_of(Component::Etcd).await {
            let metrics =
                self.plane.get(&member, floor::ETCD_HEALTH_PORT, "/metrics").await.unwrap_or_default();
            if metrics.lines().any(|line| line == "etcd_server_is_leader 1") {
                return Ok(member);
            }
        }
        None.context("no member of etcd says that it leads")
    }

    /// A node with an API server and without etcd's leader.
    pub(crate) async fn node_to_drain(&self) -> Result<u8> {
        let leads = node_of(&self.etcd_leader().await?);
        let servers = self.plane.pods_of(Component::KubeApiserver).await;
        let found = servers.iter().map(node_of).find(|node| *node != leads);
        found.context("all API servers are on the node of etcd's leader")
    }
}
