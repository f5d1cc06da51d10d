//! Applies the operator's manifests to the hosted cluster (ADR 63).
//!
//! An object is applied once for each change of its text. A failure does not affect other objects.

mod document;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use base_wait::Backoff;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use kube::Client;
use serde_json::json;
use supervisor_runtime::config::HostPort;
use supervisor_runtime::config::nodes::ManifestSource;
use tokio::time::{Instant, sleep, timeout};

use self::document::Header;
use super::support::{NodeSupport, Shared, first_of};
use crate::bootstrap::bounded::{self, APPLY, Projection, failed, object_path, request};
use crate::bootstrap::checks;
use crate::bootstrap::reconcile::MANIFESTS_MANAGER;
use crate::bootstrap::reconcile::desired::short_hash;

/// Where the chart mounts the ConfigMaps and Secrets.
const MOUNTS: &str = "/manifests";
/// Holds the hashes of the applied objects. It is a Secret because a hash can reveal a weak password.
const RECORD: &str = "pilothouse-manifests";
/// Enough for 5,000 objects.
const MAX_RECORD_BYTES: usize = 256 * 1024;
const APPLY_OPTIONS: &str = "force=true&fieldValidation=Strict";
/// The most that a ConfigMap or Secret can hold.
const MAX_FILE_BYTES: usize = 1024 * 1024;
/// How many problems the status shows.
const MAX_REPORTED: usize = 5;
/// How often the files' times are compared.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// An admission webhook may take 30 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);

/// For the hash of each applied text, the hash of the object's identity.
type Record = BTreeMap<String, String>;

#[derive(Debug, Clone, PartialEq)]
struct File {
    /// The source and key, for messages.
    origin: String,
    path: PathBuf,
    modified: Option<SystemTime>,
    is_secret: bool,
}

/// The files that the last round has read. They outlast a sleep, unlike [`run`].
#[derive(Default)]
pub(crate) struct ReadFiles(RefCell<Vec<Result<Vec<File>, String>>>);

impl ReadFiles {
    /// Returns whether the files of `sources` differ, for which sleeping API servers must wake.
    pub(crate) fn have_changed(&self, sources: &[ManifestSource]) -> bool {
        *self.0.borrow() != sources.iter().map(files).collect::<Vec<_>>()
    }
}

/// Runs forever, unless there are no manifests. The future can be dropped at any time.
pub(crate) async fn run(support: &NodeSupport, shared: &Shared, last_read: &ReadFiles) {
    let sources = &support.settings.manifests;
    let inputs = || (sources.iter().map(files).collect::<Vec<_>>(), shared.join_address.borrow().clone());
    let mut backoff = Backoff::new(POLL_INTERVAL / 2, RESYNC_INTERVAL / 2);
    let mut unrecorded = Record::new();
    if sources.is_empty() {
        return;
    }
    loop {
        let current = inputs();
        if last_read.0.replace(current.0.clone()) != current.0 {
            checks::MANIFESTS.pending(&support.registry, "applying the manifests");
        }
        let result = round(support, &current.0, current.1.as_ref(), &mut unrecorded).await;
        let problems = result.unwrap_or_else(|problem| vec![problem]);
        let message = match problems.split_at_checked(MAX_REPORTED) {
            Some((first, others)) => first_of(&[first.join("; ")], others.len() + 1),
            None => problems.join("; "),
        };
        checks::MANIFESTS.report(&support.registry, &message);
        let until = Instant::now() + if problems.is_empty() { RESYNC_INTERVAL } else { backoff.next_delay() };
        while Instant::now() < until && inputs() == current {
            sleep(POLL_INTERVAL).await;
        }
        if inputs().1 != current.1 {
            checks::MANIFESTS.pending(&support.registry, "applying the manifests with the new address");
        }
        if problems.is_empty() || Instant::now() < until {
            backoff.reset();
        }
    }
}

/// Returns the problems. `unrecorded` holds the objects that are applied, but not in the record yet.
async fn round(
    support: &NodeSupport,
    sources: &[Result<Vec<File>, String>],
    address: Option<&HostPort>,
    unrecorded: &mut Record,
) -> Result<Vec<String>, String> {
    let client = &support.watching_client()?;
    let stored =
        read_record(client).await.map_err(|error| failed("read the record of applied manifests", error))?;
    let mut record = stored.clone();
    record.append(unrecorded);
    let mut problems: Vec<String> = sources.iter().filter_map(|it| it.as_ref().err().cloned()).collect();
    let mut present = BTreeSet::new();
    // Reading the files twice keeps only one of them in memory.
    for prerequisites in [true, false] {
        for file in sources.iter().flatten().flatten() {
            let text = read(&file.path).unwrap_or_else(|why| {
                problems.extend(prerequisites.then(|| format!("manifest {}: {why}", file.origin)));
                String::new()
            });
            for (line, text) in document::split(&text) {
                let step = async {
                    let text = document::with_address(text, address)?;
                    let hash = short_hash(text.trim_end());
                    if !record.contains_key(&hash) {
                        let header = Header::parse(&text, line)?;
                        if header.is_prerequisite() != prerequisites {
                            return Ok(());
                        }
                        apply(client, file, &header, text).await?;
                        record.insert(hash.clone(), short_hash(&header.identity()));
                    }
                    present.insert(hash);
                    Ok::<_, String>(())
                };
                let problem =
                    step.await.err().map(|why| format!("manifest {}, line {line}: {why}", file.origin));
                problems.extend(problem.filter(|it| !problems.contains(it)));
            }
        }
    }
    // An object whose source is briefly unavailable must not be applied again when it returns.
    let current: BTreeSet<String> = present.iter().filter_map(|hash| record.get(hash).cloned()).collect();
    record
        .retain(|hash, object| present.contains(hash) || !(problems.is_empty() || current.contains(object)));
    if record != stored {
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": RECORD },
            "data": { "applied": STANDARD.encode(json!(record).to_string()) },
        });
        if let Err(error) = send(client, &record_path(), secret.to_string()).await {
            problems.push(failed("write the record of applied manifests", error));
            *unrecorded = record.into_iter().filter(|(hash, _)| present.contains(hash)).collect();
        }
    }
    Ok(problems)
}

fn record_path() -> String {
    object_path("v1", "secrets", "kube-system", RECORD)
}

async fn read_record(client: &Client) -> kube::Result<Record> {
    let fields = Projection::new(&["data.applied"], MAX_RECORD_BYTES);
    let secret = within(bounded::get(client, &record_path(), &fields)).await?;
    let content = secret.and_then(|it| STANDARD.decode(it.text("/data/applied")).ok());
    Ok(content.and_then(|it| serde_json::from_slice(&it).ok()).unwrap_or_default())
}

async fn apply(client: &Client, file: &File, header: &Header, text: String) -> Result<(), String> {
    let Header { api_version, kind, metadata } = header;
    let action = format!("apply {kind} {}", metadata.name);
    let resources =
        within(bounded::resources(client, api_version)).await.map_err(|it| failed(&action, it))?;
    let resource = resources.iter().find(|it| it["kind"] == *kind).ok_or_else(|| {
        format!(
            "the cluster has no kind {kind} in {api_version}; correct it, or add its CustomResourceDefinition"
        )
    })?;
    let namespace = metadata.namespace.as_deref().filter(|it| !it.is_empty()).unwrap_or("default");
    let namespace = if resource["namespaced"] == true { namespace } else { "" };
    let path =
        object_path(api_version, resource["name"].as_str().unwrap_or_default(), namespace, &metadata.name);
    send(client, &path, text).await.map_err(|error| match error {
        // The API server quotes invalid values.
        kube::Error::Api(status) if file.is_secret || kind == "Secret" => format!(
            "cannot {action}: status {}; see why with `kubectl apply --server-side --dry-run=server`",
            status.code
        ),
        error => failed(&action, error),
    })?;
    tracing::info!(kind, namespace, name = metadata.name, "applied an object from a manifest");
    Ok(())
}

async fn send(client: &Client, path: &str, body: String) -> kube::Result<()> {
    let url = format!("{path}?fieldManager={MANIFESTS_MANAGER}&{APPLY_OPTIONS}");
    within(bounded::write(client, request(Method::PATCH, &url, APPLY, body)?)).await
}

async fn within<T>(request: impl Future<Output = kube::Result<T>>) -> kube::Result<T> {
    timeout(REQUEST_TIMEOUT, request).await.map_err(bounded::service_error)?
}

/// Returns the files of a source, in the order of their names.
fn files(source: &ManifestSource) -> Result<Vec<File>, String> {
    let mounted =
        |kind: &str, name| (format!("{kind} {name}"), Path::new(MOUNTS).join(kind.to_lowercase()).join(name));
    let (origin, directory) = match source {
        ManifestSource::ConfigMap(name) => mounted("ConfigMap", name),
        ManifestSource::Secret(name) => mounted("Secret", name),
        ManifestSource::Directory(path) => (format!("directory {}", path.display()), path.clone()),
    };
    let entries =
        directory.read_dir().map_err(|error| format!("cannot read the manifests in {origin}: {error}"))?;
    let file = |entry: std::fs::DirEntry| {
        // The kubelet keeps its own files under hidden names.
        let name = entry.file_name().into_string().ok().filter(|it| !it.starts_with('.'))?;
        let (path, is_secret) = (entry.path(), matches!(source, ManifestSource::Secret(_)));
        let modified = path.metadata().and_then(|it| it.modified()).ok();
        path.is_file().then(|| File { origin: format!("{name} in {origin}"), path, modified, is_secret })
    };
    let mut files: Vec<File> = entries.flatten().filter_map(file).collect();
    files.sort_by(|a, b| a.path.cmp(&b.path));
    if files.is_empty() {
        return Err(format!("{origin} is missing or empty; create it, or remove it from `manifests`"));
    }
    Ok(files)
}

fn read(path: &Path) -> Result<String, String> {
    let mut content = Vec::new();
    let file = std::fs::File::open(path).map(|file| file.take(MAX_FILE_BYTES as u64 + 1));
    if file.and_then(|mut it| it.read_to_end(&mut content)).map_err(|error| error.to_string())?
        > MAX_FILE_BYTES
    {
        return Err("the file is larger than 1 MiB; split it".to_owned());
    }
    String::from_utf8(content).map_err(|_| "the file is not text; provide YAML or JSON in UTF-8".to_owned())
}
