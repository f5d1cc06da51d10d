//! Applies the operator's manifests to the hosted cluster (`docs/design/nodes.md#manifests`).
//!
//! An object is applied once for each change of its text. A failure does not affect other objects.

mod document;
mod files;
mod yaml;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base_wait::Backoff;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use kube::Client;
use net::failure::Failure;
use net::tls::TlsError;
use serde_json::json;
use supervisor_runtime::config::HostPort;
use supervisor_runtime::config::nodes::ManifestSource;
use tokio::time::{Instant, sleep, timeout};

use self::document::{Definition, DocumentError};
use self::files::{Catalog, Listing};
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
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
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
    let sources = &support.settings.manifests;
    if sources.is_empty() {
        return;
    }

    // The add-ons go first, so that a manifest meets them in their final state.
    while shared.object_rounds.get() == 0 {
        sleep(POLL_INTERVAL / 10).await;
    }

    let read_inputs = || (files::list(sources), shared.join_address.borrow().clone());
    let mut backoff = Backoff::new(POLL_INTERVAL / 2, RESYNC_INTERVAL / 2);
    let mut unrecorded = None;
    loop {
        let inputs = read_inputs();
        let (listing, address) = &inputs;
        let previous_listing = last_read.listing.replace(listing.clone());
        if previous_listing != *listing {
            checks::MANIFESTS.pending(&support.registry, "applying the manifests");
        }

        let managed = shared.objects.borrow().clone();
        let object_rounds = shared.object_rounds.get();
        let mut catalog = last_read.catalog.take();
        let result = round(support, &inputs, &managed, &mut catalog, &mut unrecorded).await;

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

        // The pause ends early for new inputs, or for a round of add-ons that a manifest also defines.
        let pause = if problems.is_empty() { RESYNC_INTERVAL } else { backoff.next_delay() };
        let until = Instant::now() + pause;
        while Instant::now() < until && read_inputs() == inputs {
            if shared.object_rounds.get() != object_rounds
                && last_read.define_any_of(&shared.objects.borrow())
            {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }

        let (_, new_address) = read_inputs();
        if new_address != *address {
            checks::MANIFESTS.pending(&support.registry, "applying the manifests with the new address");
        }
        let has_ended_early = Instant::now() < until;
        if problems.is_empty() || has_ended_early {
            backoff.reset();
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
    inputs: &(Listing, Option<HostPort>),
    managed: &[Desired],
    catalog: &mut Catalog,
    unrecorded: &mut Option<Record>,
) -> Result<Failures, RoundError> {
    let client = &support.watching_client()?;
    let stored =
        read_record(client).await.map_err(|error| failed("read the record of applied manifests", error))?;
    let mut record = unrecorded.take().unwrap_or_else(|| stored.clone());

    // Read the files again if they have changed, or if an earlier round has freed a body that is
    // due.
    let needed = needed_names(catalog, &record, managed);
    let lacks_body = catalog.definitions.iter().any(|it| it.body.is_empty() && needed.contains(&it.name));
    if lacks_body || catalog.inputs.as_ref() != Some(inputs) {
        // Two catalogs may not fit into memory.
        *catalog = Catalog::default();
        let (listing, address) = inputs.clone();
        let load = tokio::task::spawn_blocking(move || Catalog::load(&listing, address.as_ref()));
        *catalog = load.await.map_err(RoundError::Load)?;
    }

    let mut problems: Vec<_> = catalog.problems.iter().map(Failure::new).collect();
    let mut denials = 0;
    let (first, others): (Vec<_>, Vec<_>) =
        due(catalog, &record, managed).into_iter().partition(|it| it.is_prerequisite());
    let mut applier = Applier { client, catalog, managed, record: &mut record, visited: BTreeSet::new() };
    // Objects in a denied Namespace, or of a denied CRD, fail with other errors.
    let mut lacks_prerequisite = false;
    for definition in first.into_iter().chain(others) {
        if let Err(why) = applier.apply(definition).await {
            lacks_prerequisite |= why.is_denial() && definition.is_prerequisite();
            denials += usize::from(why.is_denial() || lacks_prerequisite);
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

    // Free the bodies that the next round does not need.
    let needed = needed_names(catalog, &record, managed);
    for definition in catalog.definitions.iter_mut().filter(|it| !needed.contains(&it.name)) {
        definition.body = String::new();
    }

    if record != stored {
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": RECORD },
            "data": { "applied": STANDARD.encode(json!(record).to_string()) },
        });
        if let Err(error) = send(client, &record_path(), secret.to_string()).await {
            denials += usize::from(is_denial(&error));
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

        // A manifest may add to the object of an enabled add-on, but not set fields that the
        // reconciler would revert.
        let managed = definition.find_in(self.managed);
        let mut is_applied = recorded == current;
        if let Some(enabled) = managed
            && enabled.exists
        {
            let conflicts = match with_timeout(reconcile::conflicts(client, enabled, &body)).await {
                Ok(conflicts) => conflicts,
                // Nothing needs a write, so a webhook that is down must not make the object fail.
                Err(_) if is_applied => return Ok(()),
                Err(error) => return Err(rejected(&action, error, is_secret)),
            };
            if !conflicts.reverted.is_empty() {
                self.record.retain(|_, it| *it != object);
                let fields = one_line(&conflicts.reverted.join(", "));
                return Err(ApplyError::Managed { fields, kind: kind.clone(), name: name.clone() });
            }

            // A cluster-bootstrap without this manifest removes its fields, for example the old Pod
            // during a rollout. The manifest must then be applied again.
            if is_applied && !conflicts.with_tenant {
                let is_removed = reconcile::is_released(client, enabled, MANIFESTS_MANAGER);
                is_applied = !with_timeout(is_removed).await.map_err(failure)?;
            }
        }

        // The manifest takes over the object of a disabled add-on, which then gives up its own fields.
        let mut replaced = None;
        if let Some(disabled) = managed
            && !disabled.exists
        {
            let is_released = reconcile::is_released(client, disabled, FIELD_MANAGER);
            if !with_timeout(is_released).await.map_err(failure)? {
                replaced = Some(disabled);
            }
        }
        if is_applied && replaced.is_none() {
            return Ok(());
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
