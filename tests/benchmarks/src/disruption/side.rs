//! One side of the comparison: a running control plane, and the measurement of one change to it.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use base_names::Component;
use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{WatchEvent, WatchParams};
use management_cluster::ComponentVersions;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use test_harness::hosted::{HostedPlane, PodView, Tenant, node_of};
use test_harness::{Change, Load, Plane as _, Values, eventually, with_slow_polling};
use test_load::model::Outcome;
use test_load::{Mix, Report, Settings};
use tokio::sync::Barrier;
use tokio::time::{Instant, sleep};

use super::elections;
use super::measurement::Measurement;
use super::overhead::Overhead;
use super::scenario::{Scenario, Victim};
use super::slowness::{self, Slowness};
use super::{API_SERVERS, HEALTHY_TIMEOUT, LoadOptions};
use crate::{baseline, machine};

/// Skips the start of the load, which consists of 70 TLS handshakes and only writes.
pub(super) const WARM_UP: Duration = Duration::from_secs(3);
/// Covers late effects of a change, such as endpoint updates and expiring leases.
pub(super) const COOL_DOWN: Duration = Duration::from_secs(5);
/// The maximum duration of one load run.
const LOAD_TIMEOUT: Duration = Duration::from_secs(700);
/// Gives 50 writes per second at the default rate. The bounds on failed writes assume that rate.
const MIX: Mix = Mix { reads: 70, lists: 5, writes: 21, deletes: 4 };
/// Divides the rate while a part is slow, or with `--together` or `--local`. On a saturated machine,
/// the results would measure the CPU.
const LIGHT_LOAD_DIVISOR: u8 = 5;
/// The clients and their unattainable total rate for [`Scenario::PeakWrites`].
const PEAK_CLIENTS: usize = 32;
const PEAK_RATE: f64 = 100_000.0;

/// The compared control planes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// Plain Pods.
    Baseline,
    /// The build that `--compare-with` names.
    OtherBuild,
    /// Pods with supervisors.
    Pilothouse,
}

impl Kind {
    /// Returns the name in tables and plots.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Baseline => "plain Pods",
            Self::OtherBuild => "other build",
            Self::Pilothouse => "Pilothouse",
        }
    }
}

/// A running control plane.
pub(crate) struct Side<'a> {
    pub(crate) kind: Kind,
    /// The name of the management cluster.
    pub(crate) cluster_name: &'a str,
    pub(crate) tenant: &'a Tenant,
    pub(crate) plane: HostedPlane<'a>,
    /// The target versions of an upgrade.
    pub(crate) newest: &'a ComponentVersions,
    /// The current number of API servers.
    pub(crate) api_servers: Cell<usize>,
}

impl Side<'_> {
    /// Waits until all Pods are Ready.
    pub(crate) async fn until_healthy(&self, timeout: Duration) {
        let pods = self.plane.pods - API_SERVERS + self.api_servers.get();
        match self.kind {
            Kind::Baseline => drop(self.plane.release.until_ready(pods, timeout).await),
            Kind::Pilothouse | Kind::OtherBuild => {
                HostedPlane { pods, ..self.plane }.until_healthy(timeout).await;
            }
        }
    }

    /// Waits until the controllers have done some work. They are Ready before they have created
    /// their service accounts.
    pub(crate) async fn until_controllers_work(&self) -> Result<()> {
        const NAMESPACE: &str = "first-work";
        self.until_healthy(HEALTHY_TIMEOUT).await;
        for line in
            [&["create", "namespace", NAMESPACE][..], &["delete", "namespace", NAMESPACE, "--wait=false"]]
        {
            self.plane.hosted.kubectl(1, line).await.map_err(anyhow::Error::msg)?;
        }
        self.until_cleared(NAMESPACE).await;
        Ok(())
    }

    /// Scales the API servers without waiting for the result.
    pub(crate) async fn scale_api_servers(&self, replicas: usize) -> Result<()> {
        self.api_servers.set(replicas);
        match self.kind {
            Kind::Baseline => {
                let (workload, namespace) = self.deployment(Component::KubeApiserver);
                let replicas = format!("--replicas={replicas}");
                self.plane.cluster.kubectl(["scale", &workload, &replicas, &namespace]).await?;
            }
            Kind::Pilothouse | Kind::OtherBuild => self.set("apiServer.replicas", replicas).await,
        }
        Ok(())
    }

    /// Applies the change under load and measures its effect. All sides that share `start` begin the
    /// change at the same time.
    pub(crate) async fn measure(
        &self,
        change: Scenario,
        options: &LoadOptions,
        start: &Barrier,
    ) -> Result<Measurement> {
        change.prepare(self).await?;
        let victim = change.victim(self).await?;

        let cluster = self.plane.cluster;
        // Run the clients on a node that the change does not affect.
        let node = victim.node().map_or(1, |node| node % 3 + 1);
        let settings = load_settings(self.plane.hosted.kubeconfig(), change, options);
        let namespace = settings.namespace.clone();

        let term = elections::term(self).await;
        let processes = self.upstream_processes().await;
        let counts = matches!(change, Scenario::Nothing | Scenario::TooLittleCpu | Scenario::FarTooLittleCpu);
        let overhead = if counts { Some(Overhead::read(&self.plane).await) } else { None };

        let load = Load::start_with(cluster, node, self.plane.hosted, settings).await;
        sleep(WARM_UP).await;
        start.wait().await;

        load.mark(change.name());
        let started = Instant::now();
        let action = machine::busy_during(with_slow_polling(Box::pin(change.make(self, &victim))));
        let mut left_service = None;
        let observe = async {
            self.mark_handover(change, &victim, &load).await;
            left_service = self.until_out_of_service(change, &victim).await.map(|()| started.elapsed());
            std::future::pending().await
        };
        let (made, busy) = tokio::select! { made = action => made?, never = Box::pin(observe) => never };
        made?;
        let healthy_after = started.elapsed();

        // This is not a wait for a condition. It only keeps the load running.
        sleep(COOL_DOWN).await;
        let report = load.report().await;

        let [health_requests, new_connections] = match overhead {
            Some(before) => Overhead::read(&self.plane).await.rates_since(&before),
            None => [None; 2],
        };
        let elections = elections::term(self).await.saturating_sub(term);
        let remaining = self.upstream_processes().await;
        let restarted = processes.difference(&remaining).count();

        change.undo(self).await?;
        self.until_cleared(&namespace).await;

        Ok(Measurement {
            slowness: change
                .is_slowness()
                .then(|| Slowness::new(&report, slowness::duration(change), restarted)),
            left_service: left_service.as_ref().map(Duration::as_secs_f64),
            peak_writes: (change == Scenario::PeakWrites).then(|| peak_writes(&report)),
            health_requests,
            new_connections,
            ..Measurement::new(&report, healthy_after.as_secs_f64(), elections, busy)
        })
    }

    async fn upstream_processes(&self) -> BTreeSet<u32> {
        self.plane.release.pods().await.iter().filter_map(|pod| self.plane.upstream(pod)).collect()
    }

    /// Marks the time at which the supervisor of a slow leader reports that it no longer leads.
    async fn mark_handover(&self, change: Scenario, victim: &Victim, load: &Load) {
        let (Kind::Pilothouse | Kind::OtherBuild, Scenario::LeaderDiskSlow, Victim::Pod(pod)) =
            (self.kind, change, victim)
        else {
            return;
        };
        let began = Instant::now();
        while began.elapsed() < slowness::duration(change) {
            if self.plane.document(pod).await.is_ok_and(|it| it.signals.leader == Some(false)) {
                return load.mark("handover");
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Waits until the Pod of the API server that fails is unready or deleted. Returns `None` if the
    /// change has no such Pod.
    async fn until_out_of_service(&self, change: Scenario, victim: &Victim) -> Option<()> {
        let fields = match (change, victim) {
            (Scenario::ApiServerKilled | Scenario::ApiServerFrozen, Victim::Pod(pod)) => {
                format!("metadata.name={}", pod.name)
            }
            (Scenario::NodeKilled, Victim::Node(node)) => format!("spec.nodeName=node-{node}"),
            _ => return None,
        };
        let labels = format!("app.kubernetes.io/component={}", Component::KubeApiserver);
        let (pods, selected) =
            (self.tenant.objects::<Pod>(), WatchParams::default().fields(&fields).labels(&labels));
        let mut events = Box::pin(pods.watch(&selected, "0").await.ok()?);
        loop {
            if let WatchEvent::Added(pod) | WatchEvent::Modified(pod) | WatchEvent::Deleted(pod) =
                events.next().await?.ok()?
            {
                let pod = PodView::from(pod);
                if !pod.ready || pod.terminating {
                    return Some(());
                }
            }
        }
    }

    /// Waits until the namespace is deleted, so that the deletion cannot slow the next measurement.
    async fn until_cleared(&self, namespace: &str) {
        let line = ["wait", "--for=delete", "namespace", namespace];
        eventually("the namespace is deleted", HEALTHY_TIMEOUT, async || {
            self.plane.hosted.kubectl(1, &line).await
        })
        .await;
    }

    /// Changes a chart value, without waiting for the rollout.
    pub(crate) async fn set(&self, key: &str, value: impl Into<Value>) {
        self.plane.apply(&Change::Set(Values::from([(key.to_owned(), value.into())]))).await;
    }

    /// Runs `kubectl set image` on the component's Deployment.
    pub(crate) async fn set_image(&self, component: Component, version: &str) -> Result<()> {
        let (workload, namespace) = self.deployment(component);
        let image = format!("*=registry.k8s.io/{component}:v{version}");
        self.plane.cluster.kubectl(["set", "image", &workload, &image, &namespace]).await?;
        Ok(())
    }

    /// Returns the kubectl arguments for the component's Deployment and its namespace.
    fn deployment(&self, component: Component) -> (String, String) {
        let release = self.plane.release;
        let workload = format!("deployment/{}", release.objects().component(component));
        (workload, format!("--namespace={}", release.namespace()))
    }

    /// Returns the Pod of the etcd leader.
    pub(crate) async fn etcd_leader(&self) -> Result<PodView> {
        if self.kind != Kind::Baseline {
            return Ok(self.plane.etcd_leader().await);
        }
        for member in self.plane.pods_of(Component::Etcd).await {
            let metrics =
                self.plane.get(&member, baseline::ETCD_HEALTH_PORT, "/metrics").await.unwrap_or_default();
            if metrics.lines().any(|line| line == "etcd_server_is_leader 1") {
                return Ok(member);
            }
        }
        None.context("no etcd member reports that it is the leader")
    }

    /// Returns a node with an API server and without the etcd leader.
    pub(crate) async fn node_to_drain(&self) -> Result<u8> {
        let leads = node_of(&self.etcd_leader().await?);
        let servers = self.plane.pods_of(Component::KubeApiserver).await;
        let found = servers.iter().map(node_of).find(|node| *node != leads);
        found.context("all API servers are on the node of the etcd leader")
    }

    /// Replaces the leading controllers on `node`. A Lease must expire if its holder's node dies, so the
    /// placement would otherwise decide the result.
    pub(crate) async fn move_leases_off(&self, node: u8) {
        for component in [Component::KubeControllerManager, Component::KubeScheduler] {
            let (_, namespace) = self.deployment(component);
            eventually("the Lease is on another node", HEALTHY_TIMEOUT, async || {
                let leader = self.plane.leader(1, component).await;
                if node_of(&leader) != node {
                    return Ok(());
                }
                let deleted = self.plane.cluster.kubectl(["delete", "pod", &leader.name, &namespace]).await;
                self.until_healthy(HEALTHY_TIMEOUT).await;
                Err(format!("{} held it: {deleted:?}", leader.name))
            })
            .await;
        }
    }
}

/// Returns the load under which `change` is measured.
pub(super) fn load_settings(
    kubeconfig: impl Into<PathBuf>,
    change: Scenario,
    options: &LoadOptions,
) -> Settings {
    let fresh_clients = options.clients.div_ceil(10);
    let is_light = change.is_slowness() || options.is_light;
    let divisor = change.watch_factor().max(if is_light { LIGHT_LOAD_DIVISOR } else { 1 });
    let settings = Settings {
        clients: options.clients - fresh_clients,
        fresh_clients,
        rate: options.rate / f64::from(divisor),
        watches: options.watches * usize::from(change.watch_factor()),
        // With 50 events per write, two cores could serve only half of the requests.
        selective_watches: true,
        mix: MIX,
        duration: LOAD_TIMEOUT,
        ..Settings::new(kubeconfig)
    };

    if change != Scenario::PeakWrites {
        return settings;
    }

    let mix = Mix { reads: 0, lists: 0, writes: 1, deletes: 0 };
    Settings { clients: PEAK_CLIENTS, fresh_clients: 0, rate: PEAK_RATE, watches: 0, mix, ..settings }
}

/// Returns the successful requests per second from the end of the warm-up to the end of the load.
fn peak_writes(report: &Report) -> f64 {
    let period = report.marks.first().map_or(0.0, |mark| mark.at)..report.seconds;
    let succeeded = report.requests.iter().filter(|it| it.outcome == Outcome::Succeeded);
    succeeded.filter(|it| period.contains(&it.ended.as_secs_f64())).count() as f64
        / (period.end - period.start)
}
