//! One commit gives a small tenant the next size, and its revert does not stall.

use serde_json::json;
use test_harness::Load;
use test_harness::hosted::TestNodes;
use test_harness::hosted::csi::{Csi, EXPANDABLE};
use test_harness::hosted::gitops::{Fleet, Tool};

use super::until_finished;

const TENANT: &str = "staging";
const CAPACITIES: &str = ".items[*].status.capacity.storage";

pub(super) async fn grows_in_one_commit(tool: Tool) {
    let nodes = TestNodes::own(&format!("size-{tool}"), |_| ()).await;
    let _csi = Csi::start(&nodes.cluster).await;
    let fleet = &Box::pin(Fleet::start(&nodes.cluster, tool)).await;

    // The driver runs on one node.
    let etcd = json!({"storage": {"className": EXPANDABLE}, "pod": {"spreadOverNodes": "None"}});
    fleet.run("rm fleet/tenants/acme.yaml fleet/tenants/globex.yaml").await;
    fleet.edit("tenants/staging.yaml", json!({"size": "small", "values": {"etcd": etcd}}));
    let commit = fleet.commit("Add a small tenant").await;
    fleet.give_access().await;
    fleet.set_up().await;
    until_finished(fleet, &commit).await;
    assert_eq!(fleet.field(TENANT, "pvc", CAPACITIES).await, "2Gi");

    let api = fleet.api(TENANT).await;
    let load = Load::start(&nodes.cluster, 1, &api).await;
    fleet.edit("tenants/staging.yaml", json!({"size": "default"}));
    until_finished(fleet, &fleet.commit("Grow the tenant").await).await;
    assert_eq!(fleet.field(TENANT, "pvc", CAPACITIES).await, "10Gi 10Gi 10Gi");
    let report = load.finish("from small to default").await;
    assert_eq!(report.failed(), 0, "{}", report.text());

    until_finished(fleet, &fleet.revert().await).await;
    assert_eq!(fleet.field(TENANT, "statefulset/staging-etcd", ".status.replicas").await, "1");
    assert_eq!(fleet.field(TENANT, "pvc", CAPACITIES).await, "10Gi 10Gi 10Gi");
}
