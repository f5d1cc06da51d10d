//! API objects that route API servers to the fake servers on loopback: a Service with an
//! `APIService`, and a Node with a Pod.

use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::Client;
use kube::api::{Api, PostParams};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::NAME;
use super::server::GROUP;
use crate::wait::eventually;

/// Registers the aggregated API and returns its path. `authority` is the CA of its certificate.
pub(super) async fn register_api(client: &Client, namespace: &str, port: u16, authority: &Path) -> String {
    let authority = ByteString(std::fs::read(authority).expect("the cluster CA"));
    let services: Api<Service> = Api::namespaced(client.clone(), namespace);
    create(&services, json!({"metadata": {"name": NAME}, "spec": {"ports": [{"port": 443}]}})).await;

    let slices: Api<EndpointSlice> = Api::namespaced(client.clone(), namespace);
    create(
        &slices,
        json!({
            "metadata": {"name": NAME, "labels": {"kubernetes.io/service-name": NAME}},
            // Validation rejects loopback addresses when the address type is IPv4.
            "addressType": "FQDN",
            "endpoints": [{"addresses": ["127.0.0.1"]}],
            "ports": [{"name": "", "port": port}]
        }),
    )
    .await;

    create(
        &Api::<APIService>::all(client.clone()),
        json!({
            "metadata": {"name": format!("v1.{GROUP}")},
            "spec": {
                "group": GROUP, "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 10,
                "service": {"namespace": namespace, "name": NAME, "port": 443},
                "caBundle": authority
            }
        }),
    )
    .await;

    format!("/apis/{GROUP}/v1")
}

/// Registers the kubelet and returns the path of a Pod's log. The node proxy path would not work,
/// because API servers do not proxy to loopback addresses.
pub(super) async fn register_kubelet(client: &Client, namespace: &str, port: u16, node: &str) -> String {
    create(
        &Api::<Node>::all(client.clone()),
        json!({
            "metadata": {"name": node},
            "status": {
                "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": port}}
            }
        }),
    )
    .await;

    create(
        &Api::<Pod>::namespaced(client.clone(), namespace),
        json!({
            "metadata": {"name": NAME},
            "spec": {
                "nodeName": node,
                // The node sends no heartbeats, so its Pods would be evicted after a few minutes.
                "tolerations": [{"operator": "Exists"}],
                "containers": [{"name": "main", "image": "example.invalid/nothing"}]
            }
        }),
    )
    .await;

    format!("/api/v1/namespaces/{namespace}/pods/{NAME}/log")
}

/// Retries, because the ServiceAccount that a Pod needs appears shortly after its namespace.
async fn create<K>(api: &Api<K>, object: Value)
where
    K: Clone + Debug + DeserializeOwned + Serialize,
{
    let object: K = serde_json::from_value(object).expect("an object");
    let what = format!("{object:?} is created");
    eventually(&what, Duration::from_secs(20), async || api.create(&PostParams::default(), &object).await)
        .await;
}
