//! One reconcile round: creates or repairs each desired object.
//!
//! An object is deleted only to change an immutable field, or if Pilothouse manages it and no
//! longer needs it.

pub(crate) mod desired;
pub(crate) mod drift;
mod subset;

use std::time::Duration;

use kube::api::{Api, ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, Preconditions};
use kube::core::{GroupVersionKind, Status};
use net_tls::{TlsError, TlsFiles, kube_cause, kubernetes_client, watching_client};
use tokio::time::{Instant, timeout_at};

use self::desired::{Desired, Resource};
use self::subset::contains_fields;

/// The server-side apply field manager.
const FIELD_MANAGER: &str = "pilothouse-cluster-bootstrap";
/// A round that takes longer has failed.
const ROUND_TIMEOUT: Duration = Duration::from_secs(20);

/// Applies desired objects to the hosted cluster.
#[derive(Debug, Clone)]
pub(crate) struct Reconciler {
    server: String,
    files: TlsFiles,
}

/// The result of reconciling one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The object was already correct.
    Unchanged,
    /// The object was missing.
    Created,
    /// The object had drifted or was no longer needed.
    Repaired,
}

/// A failed round.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReconcileError {
    /// The client's TLS files are unusable.
    #[error("cannot create a client for the API server")]
    Client(#[source] TlsError),
    /// The live object cannot be converted to JSON.
    #[error("cannot serialize {object}")]
    Object {
        /// Kind and name.
        object: String,
        /// The serializer's error.
        #[source]
        source: serde_json::Error,
    },
    /// The API server rejected a request or did not respond.
    #[error("request to the API server at {server} failed for {object}")]
    Request {
        /// The API server's URL.
        server: String,
        /// Kind and name.
        object: String,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The round timed out.
    #[error(
        "the round timed out after {limit:?} while waiting for the API server at {server} to respond about {object}",
        limit = ROUND_TIMEOUT
    )]
    Timeout {
        /// The API server's URL.
        server: String,
        /// Kind and name.
        object: String,
    },
}

impl ReconcileError {
    /// Returns whether the API server responded, in which case it may accept other objects.
    pub(crate) fn is_rejection(&self) -> bool {
        matches!(self, Self::Request { source, .. } if source.is::<Status>())
    }
}

impl Reconciler {
    /// Returns a reconciler for the API server at `server`, with the identity in `files`.
    #[must_use]
    pub(crate) fn new(server: String, files: TlsFiles) -> Self {
        Self { server, files }
    }

    /// Reconciles all objects in order. Each round has a new client, because the certificate may
    /// have been renewed.
    pub(crate) async fn round(&self, list: &[Desired]) -> Result<Vec<Outcome>, ReconcileError> {
        let client = kubernetes_client(&self.server, None, &self.files).map_err(ReconcileError::Client)?;
        self.round_with(&client, list).await
    }

    /// Reads an object back, and returns whether it is as desired.
    pub(crate) async fn is_applied(&self, desired: &Desired) -> bool {
        let Ok(client) = kubernetes_client(&self.server, None, &self.files) else { return false };
        let read = tokio::time::timeout(ROUND_TIMEOUT, api(&client, desired).get(&desired.name)).await;
        let Ok(Ok(live)) = read else { return false };
        serde_json::to_value(live).is_ok_and(|live| contains_fields(&live, &desired.body))
    }

    /// Returns a client without a read timeout.
    pub(crate) fn watching_client(&self) -> Result<kube::Client, TlsError> {
        watching_client(&self.server, &self.files)
    }

    /// An object that is rejected, for example by an admission webhook, does not block the others.
    /// The first rejection takes precedence over later errors.
    async fn round_with(
        &self,
        client: &kube::Client,
        list: &[Desired],
    ) -> Result<Vec<Outcome>, ReconcileError> {
        let mut outcomes = Vec::with_capacity(list.len());
        let mut rejected = None;
        let until = Instant::now() + ROUND_TIMEOUT;
        for desired in list {
            let timed_out = |_elapsed| {
                Err(ReconcileError::Timeout { server: self.server.clone(), object: desired.describe() })
            };
            match timeout_at(until, self.reconcile(client, desired)).await.unwrap_or_else(timed_out) {
                Ok(outcome) => {
                    if outcome != Outcome::Unchanged {
                        tracing::info!(object = desired.describe(), ?outcome, "reconciled an object");
                    }
                    outcomes.push(outcome);
                }
                Err(error) if error.is_rejection() => rejected = rejected.or(Some(error)),
                Err(error) => return Err(rejected.unwrap_or(error)),
            }
        }
        rejected.map_or(Ok(outcomes), Err)
    }

    async fn reconcile(&self, client: &kube::Client, desired: &Desired) -> Result<Outcome, ReconcileError> {
        let failed = |source| ReconcileError::Request {
            server: self.server.clone(),
            object: desired.describe(),
            source: kube_cause(source),
        };
        let malformed = |source| ReconcileError::Object { object: desired.describe(), source };
        let api = api(client, desired);
        let live = api.get_opt(&desired.name).await.map_err(failed)?;
        let outcome = match &live {
            Some(live) if !desired.exists && is_managed(live) => {
                let parameters = DeleteParams::default().preconditions(exactly(live));
                return match api.delete(&desired.name, &parameters).await {
                    Ok(_) => Ok(Outcome::Repaired),
                    Err(error) => Err(failed(error)),
                };
            }
            _ if !desired.exists => return Ok(Outcome::Unchanged),
            None => Outcome::Created,
            Some(live) if contains_fields(&serde_json::to_value(live).map_err(malformed)?, &desired.body) => {
                return Ok(Outcome::Unchanged);
            }
            Some(_) => Outcome::Repaired,
        };
        let parameters = PatchParams { force: !desired.keep_edits, ..PatchParams::apply(FIELD_MANAGER) };
        let applied = api.patch(&desired.name, &parameters, &Patch::Apply(&desired.body)).await;
        match (applied, live) {
            // The API server normalizes some values, such as quantities, so they never compare equal.
            (Ok(new), Some(old)) if new.metadata.resource_version == old.metadata.resource_version => {
                Ok(Outcome::Unchanged)
            }
            (Ok(_), _) => Ok(outcome),
            // Another field manager has set a different value.
            (Err(kube::Error::Api(status)), _) if status.code == 409 && desired.keep_edits => {
                Ok(Outcome::Unchanged)
            }
            // An immutable field needs a new object. The preconditions limit the deletion to the
            // one that was read.
            (Err(kube::Error::Api(status)), Some(live))
                if status.code == 422 && has_an_immutable_field(desired.resource) =>
            {
                let parameters = DeleteParams::default().preconditions(exactly(&live));
                api.delete(&desired.name, &parameters).await.map_err(failed)?;
                let parameters = PatchParams::apply(FIELD_MANAGER).force();
                api.patch(&desired.name, &parameters, &Patch::Apply(&desired.body)).await.map_err(failed)?;
                Ok(outcome)
            }
            (Err(error), _) => Err(failed(error)),
        }
    }
}

/// A binding's role and a slice's address family are immutable.
fn has_an_immutable_field(resource: Resource) -> bool {
    matches!(resource, Resource::ClusterRoleBinding | Resource::RoleBinding | Resource::EndpointSlice)
}

pub(crate) fn is_managed(live: &DynamicObject) -> bool {
    let managers = live.metadata.managed_fields.iter().flatten();
    managers.filter_map(|entry| entry.manager.as_deref()).any(|manager| manager == FIELD_MANAGER)
}

fn exactly(live: &DynamicObject) -> Preconditions {
    Preconditions { uid: live.metadata.uid.clone(), resource_version: live.metadata.resource_version.clone() }
}

pub(crate) fn api(client: &kube::Client, desired: &Desired) -> Api<DynamicObject> {
    let api_version = desired.resource.api_version();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let kind = GroupVersionKind::gvk(group, version, desired.resource.kind());
    let resource = ApiResource::from_gvk_with_plural(&kind, desired.resource.plural());
    match desired.namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use http::Method;
    use net_http::Request;
    use serde_json::{Value, json};

    use super::*;
    use crate::control_plane::objects::HostedObjects;
    use crate::fake_api_server::{against, rejection, unused_files};

    const REJECTED: &str = "pilothouse:cluster-admins";

    fn list() -> Vec<Desired> {
        let api_server_addresses = vec!["192.0.2.1".parse().unwrap()];
        HostedObjects {
            api_server_addresses,
            api_server_port: 6443,
            anonymous_issuer_discovery: true,
            admin_kubeconfig: Some(1),
        }
        .desired()
    }

    /// Runs one round against an empty API server that rejects one object. `accept` builds the
    /// response for each other object from its name.
    async fn round_with_rejection(accept: impl Fn(String) -> Value + Clone + 'static) -> ReconcileError {
        let failure = RefCell::new(None);
        let answer = move |request: &Request| {
            let name = request.path.rsplit('/').next().unwrap_or_default().to_owned();
            match request.method {
                Method::GET => rejection(404, "NotFound"),
                _ if name == REJECTED => rejection(403, "rejected by a webhook"),
                _ => (200, accept(name)),
            }
        };
        Box::pin(against(answer, async |server, client| {
            let round = Reconciler::new(server, unused_files()).round_with(&client, &list()).await;
            *failure.borrow_mut() = round.err();
        }))
        .await;
        failure.into_inner().unwrap()
    }

    #[tokio::test]
    async fn a_rejected_object_does_not_block_the_others() {
        let written = Rc::new(RefCell::new(Vec::new()));
        let seen = Rc::clone(&written);
        let error = round_with_rejection(move |name| {
            let object = json!({"apiVersion": "v1", "kind": "Any", "metadata": {"name": name}});
            seen.borrow_mut().push(name);
            object
        })
        .await;
        assert!(error.is_rejection() && error.to_string().ends_with(REJECTED), "{error}");
        let others = list().into_iter().filter(|desired| desired.exists && desired.name != REJECTED);
        assert_eq!(*written.borrow(), others.map(|desired| desired.name).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn a_rejection_is_reported_even_if_the_round_fails_later() {
        let list = list();
        let rejected = list.iter().position(|desired| desired.name == REJECTED).unwrap();
        let before: Vec<String> = list[..rejected].iter().map(|desired| desired.name.clone()).collect();
        let error = round_with_rejection(move |name| {
            // After the rejection, respond with something that is not an object.
            if before.contains(&name) { json!({"metadata": {"name": name}}) } else { json!("nothing") }
        })
        .await;
        assert!(error.to_string().ends_with(REJECTED), "{error}");
    }
}
