//! Installs small control planes concurrently, each in its own tenant's namespace.
//!
//! One watch follows all Pods. Polling for each control plane would take CPU from the installs.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Result, bail};
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, WatchEvent, WatchParams};
use management_cluster::ManagementCluster;
use test_harness::hosted::{Helm, HostedApi, Release, Tenant, helm_binary};
use tokio::sync::watch;
use tokio::time::sleep;

/// etcd, the API server, both controllers, konnectivity, certificate-authority and cluster-bootstrap.
const PODS: usize = 7;
const RELEASE: &str = "demo";
const SELECTOR: &str = "app.kubernetes.io/instance=demo";
/// Ten control planes on two cores take minutes.
const TIMEOUT: Duration = Duration::from_secs(900);

/// The namespace and component of each Pod that is Ready.
type ReadyPods = BTreeSet<(String, String)>;

/// A control plane with `values-small.yaml`.
pub(super) struct Plane {
    pub(super) tenant: Tenant,
    helm: Helm,
}

impl Plane {
    /// Creates `count` tenants.
    pub(super) async fn prepare(cluster: &ManagementCluster, count: u32) -> Vec<Self> {
        let mut planes = Vec::new();
        for number in 1..=count {
            let tenant = Tenant::new(&cluster.kubeconfig(), &format!("tenant-{number}")).await;
            let helm = Helm::new(helm_binary(), tenant.kubeconfig());
            planes.push(Self { tenant, helm });
        }
        planes
    }

    fn release(&self, values: &[&str]) -> Release<'_> {
        let small = Release::values_file("values-small.yaml");
        Release::new(&self.tenant, &self.helm, RELEASE, &[&[small.as_str()], values].concat())
    }

    /// Returns the UIDs of the control plane's Pods.
    pub(super) async fn pod_uids(&self) -> Result<Vec<String>> {
        let pods = self.tenant.objects::<Pod>().list(&ListParams::default().labels("!job-name")).await?;
        Ok(pods.into_iter().filter_map(|pod| pod.metadata.uid).collect())
    }

    /// Returns access to the API of the installed control plane.
    pub(super) async fn api<'a>(&self, cluster: &'a ManagementCluster) -> HostedApi<'a> {
        HostedApi::new(cluster, &self.tenant, &self.release(&[]), TIMEOUT).await
    }
}

/// Installs the control planes at once with the Helm arguments `values`, and waits until all their
/// Pods are Ready.
pub(super) async fn install(cluster: &ManagementCluster, planes: &[Plane], values: &[&str]) -> Result<()> {
    let pods = Api::all(test_harness::client(&cluster.kubeconfig()).await);
    let ready = watch::Sender::new(ReadyPods::new());
    let one = async |plane: &Plane| {
        plane.release(values).install().await;
        let all_ready = |ready: &ReadyPods| {
            ready.iter().filter(|(namespace, _)| namespace == plane.tenant.namespace()).count() >= PODS
        };
        ready.subscribe().wait_for(all_ready).await?;
        println!("{} is ready", plane.tenant.namespace());
        anyhow::Ok(())
    };
    tokio::select! {
        installed = try_join_all(planes.iter().map(one)) => installed.map(drop),
        never = follow(&pods, &ready) => match never {},
        () = sleep(TIMEOUT) => {
            let mut unready = Vec::new();
            for plane in planes {
                unready.extend(plane.release(&[]).pods().await.into_iter().filter(|pod| !pod.ready));
            }
            bail!("these Pods are not Ready after {TIMEOUT:?}: {unready:#?}")
        }
    }
}

async fn follow(pods: &Api<Pod>, ready: &watch::Sender<ReadyPods>) -> std::convert::Infallible {
    loop {
        // Version 0 starts with an event for each existing Pod.
        match pods.watch(&WatchParams::default().labels(SELECTOR), "0").await {
            Ok(events) => {
                let mut events = pin!(events);
                while let Some(Ok(event)) = events.next().await {
                    if let WatchEvent::Added(pod) | WatchEvent::Modified(pod) = event {
                        ready.send_if_modified(|ready| record(ready, pod));
                    }
                }
            }
            Err(error) => println!("warning: cannot watch Pods: {error}"),
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Returns whether the Pod's readiness has changed.
fn record(ready: &mut ReadyPods, pod: Pod) -> bool {
    let namespace = pod.metadata.namespace.clone().unwrap_or_default();
    let pod = test_harness::hosted::PodView::from(pod);
    let key = (namespace, pod.component);
    if pod.ready { ready.insert(key) } else { ready.remove(&key) }
}

/// Returns the container restarts of all control planes.
pub(super) async fn restarts(cluster: &ManagementCluster) -> Result<i32> {
    let pods = Api::<Pod>::all(test_harness::client(&cluster.kubeconfig()).await);
    let listed = pods.list(&ListParams::default().labels(SELECTOR)).await?;
    Ok(listed.into_iter().map(|pod| test_harness::hosted::PodView::from(pod).restarts).sum())
}
