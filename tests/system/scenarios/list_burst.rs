//! The ServiceAccount and the data for a burst of lists, and the metrics that show its bound.

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::RoleBinding;
use kube::Client;
use kube::api::{Api, PostParams};
use serde_json::{from_value, json};
use test_harness::create_token;

pub(crate) const NAMESPACE: &str = "shop";
pub(crate) const ACCOUNT: &str = "busy-reader";
/// The small preset's share of 600 seats.
pub(crate) const SEATS: u32 = 3;

/// Creates the ServiceAccount and 4 MB of ConfigMaps. Returns its token.
pub(crate) async fn create_reader(admin: &Client) -> String {
    let (token, post) = (create_token(admin, NAMESPACE, ACCOUNT).await, PostParams::default());
    let binding = json!({
        "metadata": {"name": ACCOUNT},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "Group", "name": "system:serviceaccounts"}],
    });
    let bindings = Api::<RoleBinding>::namespaced(admin.clone(), NAMESPACE);
    bindings.create(&post, &from_value(binding).unwrap()).await.unwrap();
    let maps = Api::<ConfigMap>::namespaced(admin.clone(), NAMESPACE);
    for _ in 0..8 {
        let map = json!({"metadata": {"generateName": "data-"}, "data": {"text": "x".repeat(500_000)}});
        maps.create(&post, &from_value(map).unwrap()).await.unwrap();
    }
    token
}

/// Counts the lists in the priority level for ServiceAccounts. `state` is `executing` or `inqueue`.
pub(crate) fn current_lists(metrics: &str, state: &str) -> u32 {
    let prefix = format!("apiserver_flowcontrol_current_{state}_requests{{");
    metrics
        .lines()
        .find(|line| line.starts_with(&prefix) && line.contains("pilothouse-service-account-lists"))
        .map_or(0, |line| line.rsplit_once(' ').unwrap().1.parse().unwrap())
}
