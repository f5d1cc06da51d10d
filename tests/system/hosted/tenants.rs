//! Runs several control planes on the same nodes, and tests their isolation, a certificate
//! authority outage and a chart upgrade.

mod ca_outage;
mod chart_upgrade;

use std::time::Duration;

use test_harness::hosted::{Helm, HostedApi, Release, Tenant, TestNodes, helm_binary};
use tokio::time::Instant;

use crate::hosted::isolation;

/// One Pod per component.
const SMALL_PODS: usize = 7;
/// Four control planes start at once, possibly on two CPUs.
const READY_TIMEOUT: Duration = Duration::from_secs(300);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 7 minutes"]
async fn control_planes_of_several_tenants_coexist() {
    let nodes = TestNodes::shared(3).await;
    let cluster = &nodes.cluster;
    let admin_kubeconfig = cluster.kubeconfig();
    let first = Tenant::new(&admin_kubeconfig, "first").await;
    let second = Tenant::new(&admin_kubeconfig, "second").await;
    let (first_helm, second_helm) =
        (Helm::new(helm_binary(), first.kubeconfig()), Helm::new(helm_binary(), second.kubeconfig()));
    let small = Release::values_file("values-small.yaml");
    let started = Instant::now();

    // Use the same name in two namespaces, and a name that is a prefix of another release's
    // objects.
    let short_lived = ca_outage::values();
    let short_lived: Vec<&str> = [&small].into_iter().chain(&short_lived).map(String::as_str).collect();
    let demo = Release::new(&first, &first_helm, "demo", &short_lived);
    let kept = Release::new(&second, &second_helm, "demo", &[&small]);
    let neighbor = Release::new(&first, &first_helm, "demo-etcd", &[&small]);
    demo.install().await;
    kept.install().await;
    demo.until_ready(SMALL_PODS, READY_TIMEOUT).await;
    println!("the first of two control planes was ready {:.1?} after helm began", started.elapsed());

    let hosted = HostedApi::new(cluster, &first, &demo, READY_TIMEOUT).await;
    let outage = ca_outage::begin(cluster, &first, &demo, &hosted).await;
    let meanwhile = async {
        neighbor.install().await;
        kept.until_ready(SMALL_PODS, READY_TIMEOUT).await;
        Box::pin(chart_upgrade::upgrade_and_roll_back(cluster, &second, &second_helm, &kept)).await;
        neighbor.until_ready(SMALL_PODS, READY_TIMEOUT).await;
    };
    Box::pin(async { tokio::join!(outage.end(), meanwhile) }).await;

    Box::pin(isolation::check(cluster, &[(&first, &demo), (&first, &neighbor), (&second, &kept)])).await;
    println!("total, without starting the management cluster: {:.1?}", started.elapsed());
    nodes.finish().await;
}
