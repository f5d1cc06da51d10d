//! Applies the operator's manifests to the hosted cluster (`docs/design/nodes.md#manifests`).
//!
//! An object is applied once for each change of its text. A failure does not affect other objects.

mod document;
mod files;
mod yaml;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base_wait::job::{self, Job, LATER, Next, ROUTINE};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use kube::Client;
use net::failure::Failure;
use net::tls::TlsError;
use serde_json::json;
use supervisor_runtime::config::HostPort;
use supervisor_runtime::config::nodes::ManifestSource;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::document::{Definition, DocumentError};
use self::files::{Catalog, Inputs, Listing};
use super::support::{NodeSupport, Shared, first_of};
use crate::bounded::{
    self, APPLY, Projection, RequestError, failed, is_denial, object_path, one_line, request,
};
use crate::checks;
use crate::reconcile::desired::{Desired, short_hash};
use crate::reconcile::{self, FIELD_MANAGER, MANIFESTS_MANAGER};

/// Holds the hashes of the applied objects. It is a Secret because a hash can reveal a weak password.
const RECORD: &str = "pilothouse-manifests";
/// Memory for the record of applied objects. It is enough for 5,000 objects.
const MAX_RECORD_BYTES: usize = 256 * 1024;
const APPLY_OPTIONS: &str = "force=true&fieldValidation=Strict";
/// How many problems the status shows.
const MAX_REPORTED: usize = 5;
/// How often the files' times are compared.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout of a request to the API server. An admission webhook may take 30 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);

/// Maps the hash of each applied definition to the hash of the identity of its object. An object
/// can have several definitions.
type Record = BTreeMap<String, String>;

/// What a round could not apply.
struct Failures {
    problems: Vec<Failure>,
    /// How many of the problems admission has caused.
    denials: usize,
}

/// Why a round cannot apply any object.
#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Client(#[from] TlsError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("cannot read the manifests")]
    Load(#[source] tokio::task::JoinError),
}

/// Why one object is not applied.
#[derive(Debug, thiserror::Error)]
enum ApplyError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Document(#[from] DocumentError),
    #[error(
        "the cluster has no kind {kind} in {api_version}; correct it, or add its CustomResourceDefinition"
    )]
    UnknownKind { kind: String, api_version: String },
    #[error("{kind} {name} may have fields in an unreadable manifest; correct that first")]
    PartlyUnreadable { kind: String, name: String },
    #[error("Pilothouse manages {fields} of {kind} {name}; use the values, or disable the add-on")]
    Managed { fields: String, kind: String, name: String },
    #[error("cannot {action}: {field} is immutable; delete the object in the hosted cluster, or rename it")]
    Immutable { action: String, field: String },
    /// The API server's message is dropped, because it can quote a secret.
    #[error("cannot {action}: status {code}; see why with `kubectl apply --server-side --dry-run=server`")]
    Redacted { action: String, code: u16, is_denial: bool },
}

impl ApplyError {
    fn is_denial(&self) -> bool {
        matches!(
            self,
            Self::Request(RequestError { is_denial: true, .. }) | Self::Redacted { is_denial: true, .. }
        )
    }
}

/// The files that the last round has read. They outlast hibernation, which cancels [`run`].
#[derive(Default)]
pub(crate) struct ReadFiles {
    listing: RefCell<Listing>,
    catalog: RefCell<Catalog>,
}

impl ReadFiles {
    /// Returns whether the files of `sources` have changed since the last round. Sleeping API
    /// servers must then wake.
    pub(crate) fn have_changed(&self, sources: &[ManifestSource]) -> bool {
        *self.listing.borrow() != files::list(sources)
    }

    fn define_any_of(&self, managed: &[Desired]) -> bool {
        self.catalog.borrow().definitions.iter().any(|it| it.find_in(managed).is_some())
    }
}

/// Runs forever, unless there are no manifests. The future can be dropped at any time.
pub(crate) async fn run(support: &NodeSupport, shared: &Shared, last_read: &ReadFiles) {
    if support.settings.manifests.is_empty() {
        return;
    }

    // The add-ons go first, so that a manifest meets them in their final state.
    let mut objects = shared.objects.subscribe();
    let _shared_owns_the_sender = objects.wait_for(Option::is_some).await.map(drop);

    let address = shared.join_address.borrow().clone();
    job::run(Rounds { support, shared, last_read, objects, address, unrecorded: None }).await;
}

/// The job that applies the manifests.
struct Rounds<'a> {
    support: &'a NodeSupport,
    shared: &'a Shared,
    last_read: &'a ReadFiles,
    /// The objects for nodes, which a manifest can also define.
    objects: watch::Receiver<Option<Vec<Desired>>>,
    /// The address for nodes in the last round.
    address: Option<HostPort>,
    /// A record that could not be stored.
    unrecorded: Option<Record>,
}

impl Job for Rounds<'_> {
    async fn pass(&mut self) -> Next {
        let Self { support, shared, last_read, .. } = *self;
        let listing = files::list(&support.settings.manifests);
        let inputs = Inputs { listing, address: shared.join_address.borrow().clone() };
        if std::mem::replace(&mut self.address, inputs.address.clone()) != inputs.address {
            checks::MANIFESTS.pending(&support.registry, "applying the manifests with the new address");
        }
        if last_read.listing.replace(inputs.listing.clone()) != inputs.listing {
            checks::MANIFESTS.pending(&support.registry, "applying the manifests");
        }

        let managed = self.objects.borrow_and_update().clone().unwrap_or_default();
        let mut catalog = last_read.catalog.take();
        let result = round(support, &inputs, &managed, &mut catalog, &mut self.unrecorded).await;

        // The reconciler removes the fields of earlier manifests from the objects in
        // `without_manifest`. An unreadable file could define any object, so the set is then empty.
        let is_complete = result.is_ok() && catalog.problems.is_empty();
        let undefined = if is_complete { without_manifest(&catalog, &managed) } else { BTreeSet::new() };
        shared.without_manifest.replace(undefined);
        last_read.catalog.replace(catalog);

        let Failures { problems, denials } =
            result.unwrap_or_else(|error| Failures { problems: vec![Failure::of(&error)], denials: 0 });
        let check = if denials == problems.len() { checks::DENIED_MANIFESTS } else { checks::MANIFESTS };
        check.report_failure(&support.registry, summarize(&problems));

        if problems.is_empty() { Next::After(ROUTINE) } else { Next::Retry(LATER) }
    }

    /// Resolves for new inputs, and for a round of add-ons that a manifest also defines.
    async fn woken(&mut self) {
        let Self { support, shared, last_read, .. } = *self;
        let new_inputs = async {
            while !last_read.have_changed(&support.settings.manifests)
                && *shared.join_address.borrow() == self.address
            {
                sleep(POLL_INTERVAL).await;
            }
        };
        let overlapping_round = async {
            while self.objects.changed().await.is_ok() {
                if last_read.define_any_of(self.objects.borrow().as_deref().unwrap_or_default()) {
                    return;
                }
            }
        };

        tokio::select! {
            () = new_inputs => {}
            () = overlapping_round => {}
        }
    }
}

/// Returns the paths of the `managed` objects that no manifest defines.
fn without_manifest(catalog: &Catalog, managed: &[Desired]) -> BTreeSet<String> {
    let defined: BTreeSet<String> =
        catalog.definitions.iter().filter_map(|it| it.find_in(managed)).map(Desired::path).collect();
    managed.iter().map(Desired::path).filter(|path| !defined.contains(path)).collect()
}

/// Joins the first problems into one, and counts the others.
fn summarize(problems: &[Failure]) -> Option<Failure> {
    let (shown, others) = problems.split_at(problems.len().min(MAX_REPORTED));
    let cause = shown.iter().find(|it| it.is_connection()).or(shown.first())?;

    let messages: Vec<_> = shown.iter().map(Failure::message).collect();
    Some(Failure::caused_by(cause, first_of(&[messages.join(" | ")], others.len() + 1)))
}

/// Applies the definitions that are due, and stores the new record. If that write fails,
/// `unrecorded` takes the record to the next round, so that no object is applied twice.
async fn round(
    support: &NodeSupport,
    inputs: &Inputs,
    managed: &[Desired],
    catalog: &mut Catalog,
    unrecorded: &mut Option<Record>,
) -> Result<Failures, RoundError> {
    let client = &support.watching_client()?;
    let stored =
        read_record(client).await.map_err(|error| failed("read the record of applied manifests", error))?;
    let mut record = unrecorded.take().unwrap_or_else(|| stored.clone());

    if lacks_needed_body(catalog, &record, managed) || catalog.inputs.as_ref() != Some(inputs) {
        // Two catalogs may not fit into memory.
        *catalog = Catalog::default();
        let inputs = inputs.clone();
        let load = tokio::task::spawn_blocking(move || Catalog::load(&inputs));
        *catalog = load.await.map_err(RoundError::Load)?;
    }

    let mut problems: Vec<_> = catalog.problems.iter().map(Failure::new).collect();
    let mut denials = 0;
    let (prerequisites, others): (Vec<_>, Vec<_>) =
        due(catalog, &record, managed).into_iter().partition(|it| it.is_prerequisite());
    let mut applier = Applier { client, catalog, managed, record: &mut record, visited: BTreeSet::new() };
    // Objects in a denied Namespace, or of a denied CRD, fail with other errors.
    let mut is_prerequisite_denied = false;
    for definition in prerequisites.into_iter().chain(others) {
        if let Err(why) = applier.apply(definition).await {
            if why.is_denial() && definition.is_prerequisite() {
                is_prerequisite_denied = true;
            }
            if why.is_denial() || is_prerequisite_denied {
                denials += 1;
            }
            let message = format!("manifest {}, line {}: {why}", definition.origin.file, definition.line);
            problems.push(Failure::caused_by(&why, message));
        }
    }

    // Forget removed definitions only after a round without problems. An object whose source is
    // briefly unavailable must not be applied again when it returns.
    if problems.is_empty() {
        let present = hashes(catalog);
        record.retain(|hash, _| present.contains(hash));
    }

    free_bodies(catalog, &record, managed);

    if record != stored {
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": RECORD },
            "data": { "applied": STANDARD.encode(json!(record).to_string()) },
        });
        if let Err(error) = send(client, &record_path(), secret.to_string()).await {
            if is_denial(&error) {
                denials += 1;
            }
            problems.push(Failure::of(&failed("write the record of applied manifests", error)));
            *unrecorded = Some(record);
        }
    }
    Ok(Failures { problems, denials })
}

fn hashes(catalog: &Catalog) -> BTreeSet<&String> {
    catalog.definitions.iter().map(|it| &it.hash).collect()
}

/// Returns the definitions that a round must visit: new ones, those whose object has lost another
/// definition, and those of `managed` objects.
fn due<'a>(catalog: &'a Catalog, record: &Record, managed: &[Desired]) -> Vec<&'a Definition> {
    let present = hashes(catalog);
    let with_lost_definition: BTreeSet<&String> =
        record.iter().filter(|(hash, _)| !present.contains(hash)).map(|(_, object)| object).collect();

    let has_changed = |definition: &Definition| match record.get(&definition.hash) {
        Some(object) => with_lost_definition.contains(object),
        None => true,
    };
    catalog.definitions.iter().filter(|it| has_changed(it) || it.find_in(managed).is_some()).collect()
}

/// Returns the names of the objects whose bodies a round needs.
fn needed_names(catalog: &Catalog, record: &Record, managed: &[Desired]) -> BTreeSet<String> {
    due(catalog, record, managed).into_iter().map(|it| it.name.clone()).collect()
}

/// Returns whether an earlier round has freed a body that this one needs.
fn lacks_needed_body(catalog: &Catalog, record: &Record, managed: &[Desired]) -> bool {
    let needed = needed_names(catalog, record, managed);
    catalog.definitions.iter().any(|it| it.body.is_empty() && needed.contains(&it.name))
}

/// Frees the bodies that the next round does not need.
fn free_bodies(catalog: &mut Catalog, record: &Record, managed: &[Desired]) {
    let needed = needed_names(catalog, record, managed);
    for definition in catalog.definitions.iter_mut().filter(|it| !needed.contains(&it.name)) {
        definition.body = String::new();
    }
}

fn record_path() -> String {
    object_path("v1", "secrets", "kube-system", RECORD)
}

/// Reads the record. A missing or damaged one counts as empty, so all objects are applied again.
async fn read_record(client: &Client) -> kube::Result<Record> {
    let fields = Projection::new(&["data.applied"], MAX_RECORD_BYTES);
    let secret = with_timeout(bounded::get(client, &record_path(), &fields)).await?;
    let content = secret.and_then(|it| STANDARD.decode(it.text("/data/applied")).ok());
    Ok(content.and_then(|it| serde_json::from_slice(&it).ok()).unwrap_or_default())
}

/// Applies the objects of one round.
struct Applier<'a> {
    client: &'a Client,
    catalog: &'a Catalog,
    /// The objects for nodes, including those of disabled add-ons.
    managed: &'a [Desired],
    record: &'a mut Record,
    /// The hashed identities of the objects that this round has already tried.
    visited: BTreeSet<String>,
}

impl Applier<'_> {
    /// Applies the object of `definition`, together with its other definitions.
    async fn apply(&mut self, definition: &Definition) -> Result<(), ApplyError> {
        let client = self.client;
        let Definition { api_version, kind, name, .. } = definition;
        let action = format!("apply {kind} {name}");
        let failure = |error| failed(&action, error);

        let resources = with_timeout(bounded::resources(client, api_version)).await.map_err(failure)?;
        let Some(resource) = resources.iter().find(|it| it["kind"] == *kind) else {
            return Err(ApplyError::UnknownKind { kind: kind.clone(), api_version: api_version.clone() });
        };
        let is_namespaced = resource["namespaced"] == true;

        let identity = definition.identity(is_namespaced);
        let object = short_hash(&identity.join("/"));
        if !self.visited.insert(object.clone()) {
            return Ok(());
        }

        let namesakes = self.catalog.definitions.iter().filter(|it| it.name == *name);
        let parts: Vec<_> = namesakes.filter(|it| it.identity(is_namespaced) == identity).collect();
        let current: BTreeSet<_> = parts.iter().map(|it| &it.hash).collect();
        let recorded = hashes_of_object(self.record, &object);

        // An apply without one of the definitions would remove its fields.
        let has_lost_part = recorded.len() > 1 && !recorded.is_subset(&current);
        if has_lost_part && !self.catalog.problems.is_empty() {
            return Err(ApplyError::PartlyUnreadable { kind: kind.clone(), name: name.clone() });
        }

        let body = document::combine(&parts)?;
        let is_secret = kind == "Secret" || parts.iter().any(|it| it.origin.is_secret);

        let is_recorded = recorded == current;
        let mut replaced = None;
        match definition.find_in(self.managed) {
            Some(enabled) if enabled.exists => {
                match compare_with_add_on(client, enabled, &body, is_recorded, &action, is_secret).await? {
                    Addition::Applied => return Ok(()),
                    Addition::Due => {}
                    Addition::Conflicts(reverted) => {
                        self.record.retain(|_, it| *it != object);
                        let fields = one_line(&reverted.join(", "));
                        return Err(ApplyError::Managed { fields, kind: kind.clone(), name: name.clone() });
                    }
                }
            }
            // The manifest takes over the object of a disabled add-on, which then gives up its fields.
            Some(disabled) => {
                let lookup = reconcile::is_released(client, disabled, FIELD_MANAGER);
                let is_released = with_timeout(lookup).await.map_err(failure)?;
                if !is_released {
                    replaced = Some(disabled);
                } else if is_recorded {
                    return Ok(());
                }
            }
            None if is_recorded => return Ok(()),
            None => {}
        }

        let namespace = if is_namespaced { definition.namespace.as_str() } else { "" };
        let path = object_path(api_version, resource["name"].as_str().unwrap_or_default(), namespace, name);
        let write = async {
            send(client, &path, body).await?;
            let Some(add_on) = replaced else { return Ok(()) };
            with_timeout(reconcile::release(client, add_on, FIELD_MANAGER)).await
        };
        write.await.map_err(|error| rejected(&action, error, is_secret))?;
        tracing::info!(kind, namespace, name, "applied an object from a manifest");

        self.record.retain(|_, it| *it != object);
        self.record.extend(current.into_iter().map(|hash| (hash.clone(), object.clone())));
        Ok(())
    }
}

/// The state of a manifest that adds to the object of an enabled add-on.
enum Addition {
    Applied,
    Due,
    /// The manifest sets these fields, which the reconciler would revert.
    Conflicts(Vec<String>),
}

/// Compares a manifest's `body` with the object of an enabled add-on. `is_recorded` says whether the
/// record has that body as applied.
async fn compare_with_add_on(
    client: &Client,
    add_on: &Desired,
    body: &str,
    is_recorded: bool,
    action: &str,
    is_secret: bool,
) -> Result<Addition, ApplyError> {
    let conflicts = match with_timeout(reconcile::conflicts(client, add_on, body)).await {
        Ok(conflicts) => conflicts,
        // Nothing needs a write, so a webhook that is down must not make the object fail.
        Err(_) if is_recorded => return Ok(Addition::Applied),
        Err(error) => return Err(rejected(action, error, is_secret)),
    };
    if !conflicts.reverted.is_empty() {
        return Ok(Addition::Conflicts(conflicts.reverted));
    }
    if !is_recorded {
        return Ok(Addition::Due);
    }
    // Another apply would overwrite the tenant's edit.
    if conflicts.with_tenant {
        return Ok(Addition::Applied);
    }

    // A cluster-bootstrap without this manifest removes its fields, for example the old Pod during a
    // rollout. The manifest must then be applied again.
    let lookup = reconcile::is_released(client, add_on, MANIFESTS_MANAGER);
    let is_removed = with_timeout(lookup).await.map_err(|error| failed(action, error))?;
    Ok(if is_removed { Addition::Due } else { Addition::Applied })
}

/// Returns the hashes of the texts with which an object was last applied.
fn hashes_of_object<'a>(record: &'a Record, object: &str) -> BTreeSet<&'a String> {
    record.iter().filter(|(_, identity)| *identity == object).map(|(hash, _)| hash).collect()
}

/// Describes a failed write. The API server quotes invalid values, which can be long or secret.
fn rejected(action: &str, error: kube::Error, is_secret: bool) -> ApplyError {
    let kube::Error::Api(status) = &error else { return failed(action, error).into() };
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    let is_denial = is_denial(&error);
    match causes.find(|cause| !is_denial && cause.message.contains("is immutable")) {
        Some(cause) => ApplyError::Immutable { action: action.to_owned(), field: one_line(&cause.field) },
        None if is_secret => ApplyError::Redacted { action: action.to_owned(), code: status.code, is_denial },
        None => failed(action, error).into(),
    }
}

/// Writes an object with a forced server-side apply.
async fn send(client: &Client, path: &str, body: String) -> kube::Result<()> {
    let url = format!("{path}?fieldManager={MANIFESTS_MANAGER}&{APPLY_OPTIONS}");
    with_timeout(bounded::write(client, request(Method::PATCH, &url, APPLY, body)?)).await
}

async fn with_timeout<T>(request: impl Future<Output = kube::Result<T>>) -> kube::Result<T> {
    timeout(REQUEST_TIMEOUT, request).await.map_err(bounded::service_error)?
}
