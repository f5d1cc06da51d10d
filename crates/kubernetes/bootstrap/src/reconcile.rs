//! One reconcile round: creates or repairs each desired object.
//!
//! An object is deleted only to change an immutable field, or if Pilothouse manages it and no
//! longer needs it.

pub(crate) mod desired;
pub(crate) mod drift;
pub(crate) mod edits;
mod subset;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use http::{Method, StatusCode};
use kube::Client;
use kube::core::Status;
use net::tls::{Rejection, TlsError, TlsFiles, kube_cause, kubernetes_client, watching_client};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout, timeout_at};

use self::desired::{Desired, short_hash};
use self::subset::contains_fields;
use crate::bounded::{self, APPLY, Projected, Projection, one_line, request};
use crate::events::Warning;

/// Memory for the fields of a live object that Pilothouse sets. The largest is a Corefile.
const MAX_OBJECT_BYTES: usize = 2 * 1024 * 1024;
/// The server-side apply field manager.
pub(crate) const FIELD_MANAGER: &str = base_names::bindings::FIELD_MANAGER;
/// The field manager of the operator's manifests.
pub(crate) const MANIFESTS_MANAGER: &str = "pilothouse-manifests";
/// A round that takes longer has failed.
const ROUND_TIMEOUT: Duration = Duration::from_secs(20);
/// The fields that only a new object can change.
const IMMUTABLE_FIELDS: [&str; 2] = ["roleRef", "addressType"];

/// Applies desired objects to the hosted cluster.
#[derive(Debug, Clone)]
pub(crate) struct Reconciler {
    server: String,
    files: TlsFiles,
    /// What earlier rounds have reached, by the path of the object.
    reached: RefCell<BTreeMap<String, Reached>>,
    /// Whether the last round has read an object.
    has_read: Cell<bool>,
}

/// The last desired state that an object has reached.
#[derive(Debug, Clone)]
struct Reached {
    /// The hash of the [`Desired`].
    desired_hash: String,
    /// The [`fingerprint`] of the live object, if it was seen to be correct.
    correct_fingerprint: Option<String>,
}

/// The result of [`repair`].
struct Repair {
    /// The object as the API server has stored it.
    stored: Projected,
    /// The body that was applied. It lacks the editable fields that a tenant has changed.
    body: Value,
    /// The other fields that a tenant had changed.
    reverted_fields: Vec<String>,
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
    /// An object remains in a namespace whose finalizers were removed by force.
    #[error(
        "cannot update {object}, because its namespace no longer exists; run `kubectl create namespace \
         {namespace}` in the hosted cluster"
    )]
    MissingNamespace {
        /// Kind and name.
        object: String,
        /// The name of the namespace.
        namespace: String,
    },
    /// More writes could make etcd reject all writes.
    #[error(
        "re-encryption is paused, because etcd's database is near its quota; it continues after a compaction \
         and a defragmentation; if this lasts for 15 minutes, raise the quota, or delete objects and \
         defragment etcd"
    )]
    EtcdAlmostFull,
    /// The room in etcd cannot be checked.
    #[error(
        "re-encryption is paused, because no API server's supervisor reports the size of etcd; check that \
         etcd is ready, and that cluster-bootstrap can reach the API servers' health port"
    )]
    EtcdSizeUnknown,
    /// The round timed out.
    #[error(
        "the round timed out after {limit:?} while waiting for the API server at {server} to respond about \
         {object}",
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
        matches!(self, Self::Request { source, .. } if source.is::<Rejection>())
    }
}

impl Reconciler {
    /// Returns a reconciler for the API server at `server`, with the identity in `files`.
    pub(crate) fn new(server: String, files: TlsFiles) -> Self {
        Self { server, files, reached: RefCell::default(), has_read: Cell::new(false) }
    }

    /// Reconciles all objects in order. Each round has a new client, because the certificate may
    /// have been renewed.
    pub(crate) async fn round(&self, list: &[Desired]) -> Result<Vec<Outcome>, ReconcileError> {
        self.has_read.set(false);
        let client = self.client().map_err(ReconcileError::Client)?;
        self.round_with(&client, list).await
    }

    /// Returns whether the last round has read an object, which shows that the address and the
    /// certificate work. A tenant cannot deny a read to `system:masters`.
    pub(crate) fn has_read(&self) -> bool {
        self.has_read.get()
    }

    /// Returns whether the API server passes /readyz.
    pub(crate) async fn is_server_ready(&self) -> bool {
        let probe = request(Method::GET, "/readyz", "text/plain", String::new());
        let (Ok(client), Ok(probe)) = (self.client(), probe) else { return false };
        bounded::write(&client, probe).await.is_ok()
    }

    /// Reads an object back, and returns whether it is as desired.
    pub(crate) async fn is_applied(&self, desired: &Desired) -> bool {
        let Ok(client) = self.client() else { return false };
        let fields = Projection::new(&[], MAX_OBJECT_BYTES).with_fields_of(&desired.body);
        let read = timeout(ROUND_TIMEOUT, bounded::get(&client, &desired.path(), &fields)).await;
        matches!(read, Ok(Ok(Some(live))) if has_fields(&live, &desired.body))
    }

    pub(crate) fn client(&self) -> Result<Client, TlsError> {
        kubernetes_client(&self.server, None, &self.files)
    }

    /// Returns a client without a read timeout.
    pub(crate) fn watching_client(&self) -> Result<Client, TlsError> {
        watching_client(&self.server, &self.files)
    }

    /// Reconciles all objects with `client`. An object that is rejected, for example by an
    /// admission webhook, does not block the others. The first rejection takes precedence over
    /// later errors.
    async fn round_with(&self, client: &Client, list: &[Desired]) -> Result<Vec<Outcome>, ReconcileError> {
        let mut outcomes = Vec::with_capacity(list.len());
        let mut first_rejection = None;
        let deadline = Instant::now() + ROUND_TIMEOUT;

        for desired in list {
            match self.reconcile_before(deadline, client, desired).await {
                Ok(outcome) => {
                    if outcome != Outcome::Unchanged {
                        tracing::info!(object = desired.describe(), ?outcome, "reconciled an object");
                    }
                    outcomes.push(outcome);
                }
                Err(error) if error.is_rejection() => {
                    first_rejection.get_or_insert(error);
                }
                Err(error) => return Err(first_rejection.unwrap_or(error)),
            }
        }

        match first_rejection {
            Some(rejection) => Err(rejection),
            None => Ok(outcomes),
        }
    }

    async fn reconcile_before(
        &self,
        deadline: Instant,
        client: &Client,
        desired: &Desired,
    ) -> Result<Outcome, ReconcileError> {
        let server = self.server.clone();
        let object = desired.describe();
        match timeout_at(deadline, Box::pin(self.reconcile(client, desired))).await {
            Ok(Ok(outcome)) => Ok(outcome),
            Ok(Err(error)) => Err(ReconcileError::Request { server, object, source: kube_cause(error) }),
            Err(_elapsed) => Err(ReconcileError::Timeout { server, object }),
        }
    }

    async fn reconcile(&self, client: &Client, desired: &Desired) -> kube::Result<Outcome> {
        let live = bounded::get(client, &desired.path(), &projection(desired)).await?;
        self.has_read.set(true);
        if desired.exists {
            self.ensure_present(client, desired, live.as_ref()).await
        } else {
            self.ensure_absent(client, desired, live).await
        }
    }

    /// Deletes an object that is no longer needed, if [`may_delete`] allows it. A tenant's edits do
    /// not prevent that. Only a workload's configuration that a tenant may still need is kept, and
    /// gets one Event.
    async fn ensure_absent(
        &self,
        client: &Client,
        desired: &Desired,
        live: Option<Projected>,
    ) -> kube::Result<Outcome> {
        let path = desired.path();
        // An absent object counts as reached only after its Event was published, see below.
        let mut is_reported = self.reached(desired).is_some();
        self.reached.borrow_mut().remove(&path);

        let Some(live) = live.filter(may_delete) else { return Ok(Outcome::Unchanged) };

        if let Some(workload_path) = &desired.configures {
            // Without our workload, the tenant's own may be using the object.
            let workload = bounded::get(client, workload_path, &projection(desired)).await?;
            let has_our_workload = workload.as_ref().is_some_and(may_delete);
            if is_edited(&live) || !has_our_workload {
                if !is_reported {
                    is_reported = kept_event(desired, &live).publish(client).await;
                }
                if is_reported {
                    self.remember(desired, None);
                }
                return Ok(Outcome::Unchanged);
            }
        }

        delete(client, &path, &live).await?;
        Ok(Outcome::Repaired)
    }

    /// Creates or repairs an object, and publishes an Event if that reverts a change by a tenant.
    async fn ensure_present(
        &self,
        client: &Client,
        desired: &Desired,
        live: Option<&Projected>,
    ) -> kube::Result<Outcome> {
        if let Some(live) = live
            && must_take_back(live, desired)
        {
            Box::pin(take_back(client, desired, live)).await?;
            return Ok(Outcome::Repaired);
        }

        let reached = self.reached(desired);
        if let Some(live) = live
            && is_known_correct(live, desired, reached.as_ref())
        {
            self.remember(desired, Some(fingerprint(live)));
            return Ok(Outcome::Unchanged);
        }

        let seems_correct = live.is_some_and(|live| has_fields(live, &desired.body));
        let Repair { stored, body, reverted_fields } = match repair(client, desired, live).await {
            Ok(repair) => repair,
            // A webhook that fails closed must not make correct objects count as failed.
            Err(_) if seems_correct => return Ok(Outcome::Unchanged),
            Err(error) => return Err(error),
        };

        // A mutating webhook can undo the write, and the API server normalizes quantities.
        let is_correct = has_fields(&stored, &body);
        let new_fingerprint = fingerprint(&stored);
        self.remember(desired, is_correct.then(|| new_fingerprint.clone()));
        if live.is_some_and(|live| fingerprint(live) == new_fingerprint) {
            return Ok(Outcome::Unchanged);
        }

        // If the desired state was reached before, the difference came from a tenant.
        if reached.is_some() || !reverted_fields.is_empty() {
            reverted_event(desired, &stored, &reverted_fields).publish(client).await;
        }
        Ok(if live.is_some() { Outcome::Repaired } else { Outcome::Created })
    }

    /// Returns what an earlier round has reached, unless the desired state has changed since.
    fn reached(&self, desired: &Desired) -> Option<Reached> {
        let reached = self.reached.borrow().get(&desired.path()).cloned()?;
        (reached.desired_hash == desired_hash(desired)).then_some(reached)
    }

    fn remember(&self, desired: &Desired, correct_fingerprint: Option<String>) {
        let reached = Reached { desired_hash: desired_hash(desired), correct_fingerprint };
        self.reached.borrow_mut().insert(desired.path(), reached);
    }
}

/// The fields that a manifest would take from other field managers.
#[derive(Default)]
pub(crate) struct Conflicts {
    /// The fields that a round would revert.
    pub(crate) reverted: Vec<String>,
    /// Whether the manifest would overwrite an edit of the tenant.
    pub(crate) with_tenant: bool,
}

/// Finds the conflicts of a manifest's `body` with a dry run.
pub(crate) async fn conflicts(client: &Client, desired: &Desired, body: &str) -> kube::Result<Conflicts> {
    let path = format!("{}?fieldManager={MANIFESTS_MANAGER}&dryRun=All", desired.path());
    let dry_run = request(Method::PATCH, &path, APPLY, body.to_owned())?;
    let result = bounded::send(client, dry_run, &projection(desired)).await;
    let Some(conflict) = rejection_with(StatusCode::CONFLICT, &result) else {
        return result.map(|_| Conflicts::default());
    };

    let causes = conflict.details.iter().flat_map(|details| &details.causes);
    let (ours, others): (Vec<_>, Vec<_>) =
        causes.partition(|cause| cause.message.contains(&format!("\"{FIELD_MANAGER}\"")));
    let our_fields = ours.iter().map(|cause| cause.field.clone()).collect();
    // Only the fields that are not editable matter here, so there is no body to change.
    let reverted = edits::give_way(&mut Value::Null, &desired.editable, our_fields);
    Ok(Conflicts { reverted, with_tenant: !others.is_empty() })
}

/// Returns whether the object exists, and has no field from `manager`.
pub(crate) async fn is_released(client: &Client, desired: &Desired, manager: &str) -> kube::Result<bool> {
    let live = bounded::get(client, &desired.path(), &projection(desired)).await?;
    Ok(live.is_some_and(|live| !is_managed_by(&live, manager)))
}

/// Removes the fields that only `manager` has set, and leaves the object to its other managers.
pub(crate) async fn release(client: &Client, desired: &Desired, manager: &str) -> kube::Result<()> {
    let Desired { resource, name, .. } = desired;
    let empty = json!({
        "apiVersion": resource.api_version(), "kind": resource.kind(), "metadata": { "name": name },
    });
    let path = format!("{}?fieldManager={manager}", desired.path());
    bounded::write(client, request(Method::PATCH, &path, APPLY, empty.to_string())?).await
}

/// Returns whether a manifest's fields must leave the object: either no manifest defines it anymore,
/// or a manifest has replaced it while its add-on was disabled.
fn must_take_back(live: &Projected, desired: &Desired) -> bool {
    is_managed_by(live, MANIFESTS_MANAGER) && (desired.has_no_manifest || !is_managed_by(live, FIELD_MANAGER))
}

/// Undoes what a manifest has done to an object: a replacement, or a change of some fields.
async fn take_back(client: &Client, desired: &Desired, live: &Projected) -> kube::Result<()> {
    if !is_managed_by(live, FIELD_MANAGER) {
        // The desired fields go first, because the object would be invalid with neither set of fields.
        let merged = apply(client, desired, &desired.body, OnConflict::Force).await;
        if rejection_with(StatusCode::UNPROCESSABLE_ENTITY, &merged).is_some() {
            // The replacement has another selector, for example.
            check_creation(client, desired).await?;
            delete(client, &desired.path(), live).await?;
            return apply(client, desired, &desired.body, OnConflict::Force).await.map(drop);
        }
        merged?;
    }

    release(client, desired, MANIFESTS_MANAGER).await?;
    // The editable fields that the manifest had set get their defaults again.
    repair(client, desired, None).await.map(drop)
}

/// Fails if the API server would reject the desired object even as a new one. The API server reports
/// that the name is taken only after validation and admission.
async fn check_creation(client: &Client, desired: &Desired) -> kube::Result<()> {
    let path = desired.path();
    let collection = path.rsplit_once('/').unwrap_or_default().0;
    let url = format!("{collection}?dryRun=All");
    let dry_run = request(Method::POST, &url, "application/json", desired.body.to_string())?;
    let result = bounded::send(client, dry_run, &projection(desired)).await;
    if rejection_with(StatusCode::CONFLICT, &result).is_some() { Ok(()) } else { result.map(drop) }
}

/// Returns whether the live object needs no write.
fn is_known_correct(live: &Projected, desired: &Desired, reached: Option<&Reached>) -> bool {
    // An edited object needs an apply even if it has all our fields. Only the API server knows
    // whether an added field conflicts with ours, as in a selector. Such a field must go now, and
    // not with some later change.
    if !is_edited(live) && has_fields(live, &desired.body) {
        return true;
    }
    let last_correct = reached.and_then(|reached| reached.correct_fingerprint.as_ref());
    last_correct.is_some_and(|last_correct| *last_correct == fingerprint(live))
}

/// Applies the desired object. A tenant keeps the editable fields, and loses all others.
async fn repair(client: &Client, desired: &Desired, live: Option<&Projected>) -> kube::Result<Repair> {
    let mut body = desired.body.clone();
    if let Some(live) = live {
        edits::give_way(&mut body, &desired.editable, edits::replaced_values(&live.value));
    }
    let mut reverted_fields = Vec::new();
    let mut result = apply(client, desired, &body, OnConflict::Fail).await;

    // The first apply has no force, so that the API server names the fields that a tenant has
    // changed.
    if let Some(conflict) = rejection_with(StatusCode::CONFLICT, &result) {
        reverted_fields = edits::give_way(&mut body, &desired.editable, conflicting_fields(conflict));
        let on_conflict = if reverted_fields.is_empty() { OnConflict::Fail } else { OnConflict::Force };
        result = apply(client, desired, &body, on_conflict).await;
    }

    // Replace the object if an immutable field differs. The status alone does not show that,
    // because an admission policy also rejects with 422.
    if rejection_with(StatusCode::UNPROCESSABLE_ENTITY, &result).is_some()
        && let Some(live) = live
        && IMMUTABLE_FIELDS.iter().any(|field| live.value[field] != body[field])
    {
        delete(client, &desired.path(), live).await?;
        result = apply(client, desired, &body, OnConflict::Force).await;
    }
    Ok(Repair { stored: result?, body, reverted_fields })
}

/// What an apply does about a field that another manager has set to another value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnConflict {
    Fail,
    Force,
}

/// Sends a server-side apply.
async fn apply(
    client: &Client,
    desired: &Desired,
    body: &Value,
    on_conflict: OnConflict,
) -> kube::Result<Projected> {
    let force = on_conflict == OnConflict::Force;
    let path = format!("{}?fieldManager={FIELD_MANAGER}&force={force}", desired.path());
    let apply_request = request(Method::PATCH, &path, APPLY, body.to_string())?;
    bounded::send(client, apply_request, &projection(desired)).await
}

/// Returns the API server's response if it has rejected the request with `code`.
fn rejection_with(code: StatusCode, result: &kube::Result<Projected>) -> Option<&Status> {
    match result {
        Err(kube::Error::Api(status)) if status.code == code.as_u16() => Some(status),
        _ => None,
    }
}

fn conflicting_fields(conflict: &Status) -> Vec<String> {
    let causes = conflict.details.iter().flat_map(|details| &details.causes);
    causes.map(|cause| cause.field.clone()).collect()
}

fn desired_hash(desired: &Desired) -> String {
    short_hash(&format!("{desired:?}"))
}

/// Deletes only the object that was read.
async fn delete(client: &Client, path: &str, live: &Projected) -> kube::Result<()> {
    let uid = live.text("/metadata/uid");
    let version = live.text("/metadata/resourceVersion");
    let options = json!({ "preconditions": { "uid": uid, "resourceVersion": version } });
    bounded::write(client, request(Method::DELETE, path, "application/json", options.to_string())?).await
}

/// Returns the fields of a live object that a round reads.
fn projection(desired: &Desired) -> Projection {
    #[rustfmt::skip]
    let paths = [
        "metadata.uid", "metadata.resourceVersion", "metadata.generation",
        "metadata.managedFields.manager", "metadata.managedFields.subresource",
        "spec.template.spec.containers.env.valueFrom",
    ];
    Projection::new(&paths, MAX_OBJECT_BYTES).with_fields_of(&desired.body)
}

fn has_fields(live: &Projected, body: &Value) -> bool {
    live.is_complete && contains_fields(&live.value, body)
}

/// Returns the field managers that have written more than the status.
fn managers(live: &Projected) -> impl Iterator<Item = &Value> {
    let entries = live.items("/metadata/managedFields").iter();
    entries.filter(|entry| entry["subresource"] != "status").map(|entry| &entry["manager"])
}

fn is_managed_by(live: &Projected, manager: &str) -> bool {
    managers(live).any(|name| name == manager)
}

/// Returns whether another field manager has written the object. One that was too large to read
/// completely counts as edited.
fn is_edited(live: &Projected) -> bool {
    !live.is_complete || managers(live).any(|name| name != FIELD_MANAGER)
}

/// Whether the reconciler has applied the object, and no manifest has. An object that a manifest
/// has also applied gets a [`release`] instead, so that it keeps serving.
fn may_delete(live: &Projected) -> bool {
    is_managed_by(live, FIELD_MANAGER) && !is_managed_by(live, MANIFESTS_MANAGER)
}

/// Returns a hash that changes with the object, but not with the status of a workload.
fn fingerprint(live: &Projected) -> String {
    let metadata = &live.value["metadata"];
    // Other kinds can have a generation that never changes.
    let is_workload = matches!(live.text("/kind"), "Deployment" | "DaemonSet");
    let version = &metadata[if is_workload { "generation" } else { "resourceVersion" }];
    short_hash(&json!([metadata["uid"], version, metadata["labels"], metadata["annotations"]]).to_string())
}

fn reference(desired: &Desired, live: &Projected) -> Value {
    json!({
        "apiVersion": desired.resource.api_version(), "kind": desired.resource.kind(),
        "namespace": desired.namespace, "name": desired.name, "uid": live.text("/metadata/uid"),
    })
}

fn kept_event(desired: &Desired, live: &Projected) -> Warning {
    let message = format!(
        "Kept {} of a disabled add-on, because it was edited or may be in use. Save and delete it before \
         you install a Helm chart that has the same object.",
        desired.describe()
    );
    Warning { object: reference(desired, live), reason: "Kept", message }
}

fn reverted_event(desired: &Desired, live: &Projected, fields: &[String]) -> Warning {
    let what = if fields.is_empty() { "this object".to_owned() } else { one_line(&fields.join(", ")) };
    Warning {
        object: reference(desired, live),
        reason: "Reverted",
        message: format!(
            "Reverted a change to {what}, which the control plane manages. Ask the control plane's operator \
             to change the Helm values instead."
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use net::http::Request;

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
            list_concurrency_shares: 8,
            cloud_accounts: Vec::new(),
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

    #[test]
    fn an_object_that_a_manifest_has_replaced_is_not_deleted() {
        let shared_with = |other: &str| {
            let entries = json!([{"manager": FIELD_MANAGER}, {"manager": other}]);
            Projected { value: json!({"metadata": {"managedFields": entries}}), is_complete: true }
        };
        assert!(may_delete(&shared_with("kubectl")));
        assert!(!may_delete(&shared_with(MANIFESTS_MANAGER)));
    }

    #[test]
    fn a_tenants_own_object_with_the_name_of_a_disabled_add_on_is_not_deleted() {
        for entries in [json!([{"manager": "helm"}]), json!([])] {
            let value = json!({"metadata": {"managedFields": entries}});
            assert!(!may_delete(&Projected { value, is_complete: true }));
        }
    }

    #[test]
    fn only_a_workload_is_compared_by_its_generation() {
        let of = |kind: &str, version: &str| {
            let value = json!({"kind": kind, "metadata": {"generation": 1, "resourceVersion": version}});
            fingerprint(&Projected { value, is_complete: true })
        };
        assert_eq!(of("Deployment", "1"), of("Deployment", "2"));
        assert_ne!(of("ConfigMap", "1"), of("ConfigMap", "2"));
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
            // After the rejection, respond with something that is too large to read.
            if before.contains(&name) {
                json!({"metadata": {"name": name}})
            } else {
                json!("x".repeat(5 << 20))
            }
        })
        .await;
        assert!(error.to_string().ends_with(REJECTED), "{error}");
    }
}
