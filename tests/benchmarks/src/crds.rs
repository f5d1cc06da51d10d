//! Gives a tenant many CRDs. kube-apiserver has an etcd client and a watch for each.

use anyhow::Result;
use futures_util::{StreamExt as _, stream};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Client;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams, PostParams};
use serde_json::json;
use test_harness::eventually;

use crate::side::TIMEOUT;

/// About as many as one cloud provider of Crossplane has.
pub(crate) const COUNT: usize = 500;
const GROUPS: usize = 20;
/// Concurrent requests use several connections, which a Service spreads over its API servers.
const CONCURRENCY: usize = 8;
/// With two API servers, this many lists reach both for all but one CRD in sixty.
const LISTS: usize = 7;

fn resource(number: usize) -> ApiResource {
    let group = format!("g{}.example.com", number % GROUPS);
    ApiResource::from_gvk(&GroupVersionKind::gvk(&group, "v1", &format!("Kind{number}Item")))
}

/// Creates the CRDs, and makes the API servers behind `client` open their storage.
pub(crate) async fn install(client: &Client) -> Result<()> {
    let definitions = Api::<CustomResourceDefinition>::all(client.clone());
    for number in 0..COUNT {
        let ApiResource { group, kind, plural, .. } = resource(number);
        let schema =
            json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let definition = json!({
            "metadata": {"name": format!("{plural}.{group}")},
            "spec": {
                "group": group, "scope": "Cluster", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
            },
        });
        let definition: CustomResourceDefinition = serde_json::from_value(definition)?;
        // On saturated CPUs, the client can time out although the API server has created the CRD.
        let create = async || match definitions.create(&PostParams::default(), &definition).await {
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            created => created.map(drop),
        };
        eventually("the CRD is created", TIMEOUT, create).await;
    }

    for _ in 0..LISTS {
        open_storage(client).await;
    }
    Ok(())
}

/// Lists each kind once. An API server opens the storage of a CRD at its first request.
pub(crate) async fn open_storage(client: &Client) {
    let list = async |number: usize| {
        let objects = Api::<DynamicObject>::all_with(client.clone(), &resource(number));
        eventually("the CRD is served", TIMEOUT, async || objects.list(&ListParams::default()).await).await;
    };
    stream::iter(0..COUNT).map(list).buffer_unordered(CONCURRENCY).collect::<()>().await;
}
