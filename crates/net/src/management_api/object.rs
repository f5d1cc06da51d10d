//! Reads, creates and replaces named objects.
//!
//! Creation uses server-side apply without force. A second creator with different content gets a
//! conflict. Unlike a POST, an apply can be restricted to one name by RBAC.

use std::fmt::Debug;
use std::future::Future;
use std::time::Duration;

use kube::Resource;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::core::NamespaceResourceScope;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::failure::Failure;
use crate::management_api::{ManagementApi, ManagementError};

/// Timeout of a request. A healthy API server answers a request for one object in milliseconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A request that its caller abandons after this time counts as failed. Some callers have a timeout
/// of 3 s.
const SLOW_REQUEST: Duration = Duration::from_millis(2500);

/// The result of creating an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Creation {
    /// The object has the requested content. This caller created it, now or earlier.
    Created,
    /// Another client already created the object with different content.
    AlreadyExists,
}

/// Any namespaced k8s-openapi type.
pub trait Object:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned
{
}

impl<K> Object for K where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + Serialize
        + DeserializeOwned
{
}

/// Returns the object, or `None` if it does not exist.
pub async fn find<K: Object>(api: &ManagementApi, name: &str) -> Result<Option<K>, ManagementError> {
    let objects = api.objects::<K>();
    send_guarded::<K, _>("read", api, name, objects.get_opt(name)).await
}

/// Lists the objects that match the label selector.
pub async fn list<K: Object>(api: &ManagementApi, labels: &str) -> Result<Vec<K>, ManagementError> {
    let objects = api.objects::<K>();
    let parameters = ListParams::default().labels(labels);
    send_guarded::<K, _>("list", api, labels, objects.list(&parameters)).await.map(|list| list.items)
}

/// Creates `object` unless it already exists with different content.
///
/// `creator` is the field manager and must be unique per process, such as the Pod's UID. Two
/// creators with the same name would overwrite each other. `object` must serialize `apiVersion` and
/// `kind`, as the k8s-openapi types do.
pub async fn create_only<K: Object>(
    api: &ManagementApi,
    creator: &str,
    object: &K,
) -> Result<Creation, ManagementError> {
    let name = object.meta().name.clone().unwrap_or_default();
    let parameters = PatchParams::apply(creator);
    let objects = api.objects::<K>();
    let patch = Patch::Apply(object);

    match send_guarded::<K, _>("create", api, &name, objects.patch(&name, &parameters, &patch)).await {
        Ok(_) => Ok(Creation::Created),
        Err(error) if error.is_conflict() => Ok(Creation::AlreadyExists),
        Err(error) => Err(error),
    }
}

/// Replaces an object at the resource version in `object`. Fails with a
/// [conflict](ManagementError::is_conflict) if another client has changed it since.
pub async fn replace<K: Object>(api: &ManagementApi, object: &K) -> Result<K, ManagementError> {
    let name = object.meta().name.clone().unwrap_or_default();
    let objects = api.objects::<K>();
    send_guarded::<K, _>("replace", api, &name, objects.replace(&name, &PostParams::default(), object)).await
}

/// Applies a JSON merge patch to an existing object, or to one of its subresources.
pub async fn merge_patch<K: Object>(
    api: &ManagementApi,
    name: &str,
    subresource: Option<&str>,
    patch: &(impl Serialize + Debug),
) -> Result<K, ManagementError> {
    let objects = api.objects::<K>();
    let parameters = PatchParams::default();
    let patch = Patch::Merge(patch);

    let call = async {
        match subresource {
            Some(subresource) => objects.patch_subresource(subresource, name, &parameters, &patch).await,
            None => objects.patch(name, &parameters, &patch).await,
        }
    };
    send_guarded::<K, _>("patch", api, name, call).await
}

/// Sends a request with [`REQUEST_TIMEOUT`], unless the circuit breaker blocks it. Reports the
/// outcome to the breaker. `action` and `name` describe the request in errors.
pub(crate) async fn send_guarded<K: Object, T>(
    action: &'static str,
    api: &ManagementApi,
    name: &str,
    call: impl Future<Output = kube::Result<T>>,
) -> Result<T, ManagementError> {
    let object = || format!("{} {}/{name} of {}", K::kind(&()), api.namespace(), api.server());
    let blocked = api.breaker().blocks(api.now()).cloned();
    if let Some(cause) = blocked {
        return Err(ManagementError::BackingOff { action, object: object(), source: Box::new(cause) });
    }

    let mut request = InFlight { api, sent: api.now(), answered: false };
    let Ok(answer) = tokio::time::timeout(REQUEST_TIMEOUT, call).await else {
        // Dropping `request` reports this failure to the breaker.
        return Err(ManagementError::Timeout { action, object: object(), limit: REQUEST_TIMEOUT });
    };

    let result =
        answer.map_err(|source| ManagementError::Call { action, object: object(), source: Box::new(source) });
    request.record(result.as_ref().err());
    result
}

/// Reports the outcome of a request to the circuit breaker, even if the request is canceled.
struct InFlight<'a> {
    api: &'a ManagementApi,
    sent: Duration,
    answered: bool,
}

impl InFlight<'_> {
    /// Reports the result. An error that is no outage, such as 404, shows a working API server.
    fn record(&mut self, error: Option<&ManagementError>) {
        self.answered = true;
        match error.filter(|error| error.is_outage()) {
            Some(error) => self.api.breaker().failed(self.sent, self.api.now(), error.failure()),
            None => self.api.breaker().succeeded(),
        }
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let now = self.api.now();
        if !self.answered && now >= self.sent + SLOW_REQUEST {
            let cause = Failure::new(format!("no answer from {}", self.api.server()));
            self.api.breaker().failed(self.sent, now, cause);
        }
    }
}
