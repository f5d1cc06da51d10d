//! Untyped access to objects in the hosted cluster.

use std::fmt::Debug;

use kube::Client;
use kube::api::{GetParams, Patch, PatchParams, PostParams};
use kube::core::Request;
use serde_json::Value;
use test_harness::eventually;

use super::TIMEOUT;

fn split(path: &str) -> (Request, &str) {
    let (collection, name) = path.rsplit_once('/').unwrap();
    (Request::new(collection), name)
}

/// Returns null if the object cannot be read.
pub(super) async fn get(client: &Client, path: &str) -> Value {
    let (collection, name) = split(path);
    client.request(collection.get(name, &GetParams::default()).unwrap()).await.unwrap_or_default()
}

pub(super) async fn create(client: &Client, path: &str, object: Value) {
    let request = Request::new(path).create(&PostParams::default(), object.to_string().into_bytes());
    client.request_text(request.unwrap()).await.unwrap();
}

/// Patches an object like `kubectl patch`.
pub(super) async fn patch(client: &Client, path: &str, change: Value) {
    let (collection, name) = split(path);
    let parameters =
        PatchParams { field_manager: Some("kubectl-patch".to_owned()), ..PatchParams::default() };
    client
        .request_text(collection.patch(name, &parameters, &Patch::Strategic(change)).unwrap())
        .await
        .unwrap();
}

/// Waits until the field at a JSON pointer has a value. A missing field is null.
pub(super) async fn until_field<T: Debug>(client: &Client, path: &str, pointer: &str, expected: T)
where
    Value: PartialEq<T>,
{
    eventually(&format!("{pointer} of {path} is {expected:?}"), TIMEOUT, async || {
        let found = get(client, path).await.pointer(pointer).cloned().unwrap_or_default();
        if found == expected { Ok(()) } else { Err(found) }
    })
    .await;
}
