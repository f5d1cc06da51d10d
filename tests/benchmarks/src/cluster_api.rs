//! Measures the time from `helm install` to a Pod that resolves a Service on a Cluster API machine.

use anyhow::Result;
use management_cluster::ManagementCluster;
use test_harness::hosted::cluster_api::{ClusterApi, EXAMPLE, resolver};
use test_harness::hosted::{Tenant, TestNodes};
use tokio::time::Instant;

use crate::page::{Page, range};
use crate::sample::Sample;

const STEPS: [&str; 4] = [
    "The control plane is initialized",
    "The Machine has its bootstrap data",
    "The Machine has a Node",
    "**A Pod has resolved a Service**",
];

/// Runs the benchmark and publishes its results.
pub(crate) async fn run(rounds: u32) -> Result<()> {
    let mut samples = STEPS.map(|_| Sample::default());
    for _ in 0..rounds {
        let nodes = TestNodes::with_nodes("bench-capi", 1).await;
        for (sample, seconds) in samples.iter_mut().zip(Box::pin(measure(&nodes.cluster)).await) {
            sample.0.push(seconds);
        }
        nodes.cluster.down().await?;
    }
    let rows = STEPS.iter().zip(&samples).map(|(step, sample)| [(*step).to_owned(), range(sample, 0, "s")]);
    let mut page = Page::of_this_run("cluster-api", &format!("Rounds: {rounds}."));
    page.table("steps", &["Step", "Time since `helm install`: median and range"], rows);
    page.publish()
}

async fn measure(management: &ManagementCluster) -> [f64; 4] {
    let tenant = Tenant::new(&management.kubeconfig(), "tenant").await;
    let api = ClusterApi::start(management).await;
    let started = Instant::now();
    let hosted = api.install(tenant, &[]).await;
    // A wait that times out is followed by an equally long pause, which would be measured.
    let after = async |line: &str| {
        api.until(&format!("{line} --timeout=170s")).await;
        started.elapsed().as_secs_f64()
    };
    let steps = async {
        api.apply(&EXAMPLE.replace("replicas: 0", "replicas: 1")).await;
        let initialized = after("wait cluster/demo --for=condition=ControlPlaneInitialized").await;
        hosted.api.apply(1, &resolver()).await;
        let configured = after("wait machines --all --for=condition=BootstrapConfigReady").await;
        let joined = after("wait machines --all --for=jsonpath={.status.nodeRef.name}").await;
        hosted.until("wait deployment/resolver --for=condition=Available --timeout=0").await;
        [initialized, configured, joined, started.elapsed().as_secs_f64()]
    };
    api.with_provider(&hosted, Box::pin(steps)).await
}
