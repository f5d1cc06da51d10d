//! Follows Nodes and their certificate requests. It approves serving certificates, and reports the
//! nodes that are too new or that still depend on an old CA.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use base_names::labels::NODE_AUTHORITY;
use base_telemetry::error_chain;
use futures_util::StreamExt as _;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ListMeta, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use kube::{Client, ResourceExt as _};
use net_health::{NodeCount, NodesOnOldAuthority};
use pki_certificates::identities::NODE_USER_PREFIX;
use pki_certificates::{CertificateInfo, bundle_fingerprints};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::node::{Node, names};
use super::serving_policy::{Policy, Request};
use super::signing_request::SigningRequest;
use super::support::{NodeSupport, REQUESTS_WARNING, Shared, VERSIONS_WARNING, failed};
use crate::reconcile::desired::short_hash;

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const NODES: &str = "/api/v1/nodes";
const SERVING_SIGNER: &str = "kubernetes.io/kubelet-serving";
const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client-kubelet";
/// The pause between passes doubles from the first value to the second. A change to a request ends
/// the pause and resets it, because a joining node's status changes soon afterward.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);
const PASS_TIMEOUT: Duration = Duration::from_secs(60);
/// Objects per list request.
const PAGE: u32 = 100;
/// Longest reason in an Event or a warning, in characters. A request can hold very long names.
const MAX_REASON: usize = 400;

pub(crate) struct NodeMonitor<'a> {
    support: &'a NodeSupport,
    shared: &'a Shared,
    /// The names of the Events whose cause persists, so that each is created once.
    reported: BTreeSet<String>,
}

#[derive(Deserialize)]
struct Page<T> {
    metadata: ListMeta,
    items: Vec<T>,
}

/// A Warning Event.
struct Warning {
    object: Value,
    reason: &'static str,
    message: String,
}

impl<'a> NodeMonitor<'a> {
    pub(crate) fn new(support: &'a NodeSupport, shared: &'a Shared) -> Self {
        Self { support, shared, reported: BTreeSet::new() }
    }

    pub(crate) async fn run(mut self) {
        let mut pause = MIN_PAUSE;
        loop {
            let started = Instant::now();
            let timed_out = |_elapsed| Err(format!("checking the nodes took longer than {PASS_TIMEOUT:?}"));
            let passed = timeout(PASS_TIMEOUT, self.pass()).await.unwrap_or_else(timed_out);
            // While many nodes join, spend at most half of the time on passes.
            sleep(started.elapsed().min(MIN_PAUSE * 5)).await;
            let request_changed = async {
                match &passed {
                    Ok((client, version)) if next_change(client, version).await.is_some() => {}
                    _ => std::future::pending().await,
                }
            };
            if let Err(message) = &passed {
                self.support.warn(REQUESTS_WARNING, message);
                // An outdated report could let a CA rotation continue.
                self.support.registry.signal(|it| it.nodes_on_old_authority = None);
                // Nothing is watched now, so a joining node waits for the next pass.
                pause = pause.min(MIN_PAUSE * 4);
            }
            pause = tokio::select! {
                () = request_changed => MIN_PAUSE,
                () = self.shared.changed.notified() => MIN_PAUSE,
                () = sleep(pause) => MAX_PAUSE.min(pause * 2),
            };
        }
    }

    /// Returns the client, and the resource version from which to watch the requests.
    async fn pass(&mut self) -> Result<(Client, String), String> {
        let NodeSupport { server, identity, registry, settings, .. } = self.support;
        let bundle = self.support.bundle()?;
        let authorities = bundle_fingerprints(bundle.as_bytes()).unwrap_or_default();
        // During a rotation, the bundle holds the old CA and then the new one.
        let new_ca = authorities.last().filter(|_| authorities.len() > 1);
        let client = net_tls::watching_client(server, identity).map_err(|error| error_chain(&error))?;
        // A node that joins gets the new CA only if cluster-info is current.
        let published_ca = new_ca.filter(|_| *self.shared.published_bundle.borrow() == bundle);
        let (mut pending, mut rejoined) = (Vec::new(), BTreeSet::new());
        let version = list(&client, REQUESTS, |request: CertificateSigningRequest| {
            rejoined.extend(published_ca.and_then(|ca| joined_with(&request, &bundle, ca)));
            if settings.nodes.serving_certificates.approve && is_pending(&request) {
                pending.push(request);
            }
        })
        .await?;
        let mut nodes: Vec<Node> = Vec::new();
        list(&client, NODES, |node| nodes.push(node)).await?;
        let ready = nodes.iter().filter(|node| node.ready).count();
        registry.signal(|it| it.nodes = Some(NodeCount { ready, total: nodes.len() }));

        let mut problems = Vec::new();
        let mut events = self.check_versions(&nodes);
        for request in &pending {
            let name = request.name_any();
            match self.check(request, &nodes) {
                Ok(()) => problems.extend(approve(&client, request).await.err()),
                Err(reason) => {
                    let reason: String = reason.chars().take(MAX_REASON).collect();
                    problems.push(format!("CertificateSigningRequest {name:.63} is not approved: {reason}"));
                    events.push(not_approved(request, &reason));
                }
            }
        }
        let mut on_old_ca = Vec::new();
        for (node, ca) in
            nodes.iter().filter_map(|node| Some((node, new_ca.filter(|ca| node.needs_older_ca(ca))?)))
        {
            if !rejoined.contains(&node.name) {
                on_old_ca.push(node);
            } else if let Err(problem) = mark(&client, node, ca).await {
                problems.push(problem);
                on_old_ca.push(node);
            }
        }
        let (count, names) = (on_old_ca.len(), names(on_old_ca));
        let report = new_ca.map(|ca| NodesOnOldAuthority { new_authority: ca.clone(), count, names });
        registry.signal(|it| it.nodes_on_old_authority = report);
        self.support.warn(
            REQUESTS_WARNING,
            &match problems.as_slice() {
                [first, others @ ..] if !others.is_empty() => format!("{first} (and {} more)", others.len()),
                at_most_one => at_most_one.concat(),
            },
        );
        self.create_events(&client, events).await;
        Ok((client, version))
    }

    fn check(&self, request: &CertificateSigningRequest, nodes: &[Node]) -> Result<(), String> {
        let NodeSupport { network, settings, join, tunnel, reserved_names, .. } = self.support;
        let (Some(join), Some(tunnel)) = (join.hosts(), tunnel.hosts()) else {
            return Err("the control plane's own addresses are not known yet".to_owned());
        };
        let mut reserved = reserved_names.clone();
        reserved.extend(join.iter().chain(&tunnel).map(ToString::to_string));
        let spec = &request.spec;
        let request = Request {
            user: spec.username.clone().unwrap_or_default(),
            groups: spec.groups.clone().unwrap_or_default(),
            usages: spec.usages.clone().unwrap_or_default(),
            content: SigningRequest::parse(&spec.request.0).map_err(|why| format!("the request {why}"))?,
        };
        let policy = Policy { network, settings: &settings.nodes.serving_certificates, reserved: &reserved };
        policy.check(&request, nodes).map_err(|objection| objection.to_string())
    }

    /// Neither kubeadm nor the API server stops a kubelet that is one minor version ahead.
    fn check_versions(&self, nodes: &[Node]) -> Vec<Warning> {
        let Some(version) = self.shared.version.get() else { return Vec::new() };
        let message = |nodes: &str| {
            format!(
                "the kubelet on {nodes} is newer than the control plane, which is unsupported; install \
                 kubelet and kubeadm {}, or upgrade the control plane",
                version.series()
            )
        };
        let too_new: Vec<&Node> = nodes.iter().filter(|node| node.is_newer_than(version)).collect();
        let summary =
            if too_new.is_empty() { String::new() } else { message(&names(too_new.iter().copied())) };
        self.support.warn(VERSIONS_WARNING, &summary);
        let event = |node: &Node| Warning {
            object: json!({ "apiVersion": "v1", "kind": "Node", "name": node.name, "uid": node.uid }),
            reason: "KubeletTooNew",
            message: message(&node.name),
        };
        too_new.into_iter().map(event).collect()
    }

    /// Creates the Events that are new. A failure is retried in the next pass.
    async fn create_events(&mut self, client: &Client, warnings: Vec<Warning>) {
        let before = std::mem::take(&mut self.reported);
        for Warning { object, reason, message } in warnings {
            // Replicas choose the same name, so only one of them creates the Event.
            let name = format!("pilothouse.{}", short_hash(&format!("{object}{message}")));
            if !before.contains(&name) {
                let now = Time(Timestamp::now());
                let event = json!({
                    "metadata": { "name": name }, "involvedObject": object, "type": "Warning",
                    "reason": reason, "message": message, "source": { "component": "cluster-bootstrap" },
                    "firstTimestamp": now, "lastTimestamp": now, "count": 1,
                });
                // Events of cluster-scoped objects belong in this namespace.
                let events = kube::core::Request::new("/api/v1/namespaces/default/events");
                let request = events.create(&PostParams::default(), event.to_string().into_bytes());
                if let Err(error) = write(client, request).await {
                    tracing::debug!(error = failed("create an Event", error), "retrying later");
                    continue;
                }
            }
            self.reported.insert(name);
        }
    }
}

fn is_pending(request: &CertificateSigningRequest) -> bool {
    let conditions = request.status.as_ref().and_then(|status| status.conditions.as_deref());
    request.spec.signer_name == SERVING_SIGNER && conditions.unwrap_or_default().is_empty()
}

/// Returns the node that has joined with this request, if the CA `new_ca` signed it.
///
/// A node that presents a bootstrap token has just read the bundle from cluster-info. A renewal proves
/// nothing, because the kubelet keeps the bundle with which it joined.
fn joined_with(request: &CertificateSigningRequest, bundle: &str, new_ca: &str) -> Option<String> {
    let by_token = request.spec.username.as_deref()?.starts_with("system:bootstrap:");
    let issued = request.status.as_ref()?.certificate.as_ref();
    let issued = issued.filter(|_| by_token && request.spec.signer_name == CLIENT_SIGNER)?;
    let info = CertificateInfo::parse(&issued.0, None, Some(bundle.as_bytes())).ok()?;
    let node = info.contents.common_name.strip_prefix(NODE_USER_PREFIX)?;
    (info.issued_by.as_deref() == Some(new_ca)).then(|| node.to_owned())
}

fn not_approved(request: &CertificateSigningRequest, reason: &str) -> Warning {
    let name = request.name_any();
    Warning {
        object: json!({
            "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
            "name": name, "uid": request.uid(),
        }),
        reason: "NotApproved",
        message: format!(
            "Not approved automatically: {reason}. If the request is correct, run `kubectl certificate approve`."
        ),
    }
}

async fn approve(client: &Client, request: &CertificateSigningRequest) -> Result<(), String> {
    let name = request.name_any();
    let patch = json!({
        // Approve only the object that was checked, not a replacement with the same name.
        "metadata": { "resourceVersion": request.resource_version() },
        "status": { "conditions": [{
            "type": "Approved", "status": "True", "reason": "AutoApproved",
            "message": "cluster-bootstrap checked the names against the requesting Node",
        }] },
    });
    let requests = kube::core::Request::new(REQUESTS);
    let patch = requests.patch_subresource("approval", &name, &PatchParams::default(), &Patch::Merge(patch));
    let written = write(client, patch).await;
    if written.map_err(|error| failed(&format!("approve CertificateSigningRequest {name:.63}"), error))? {
        tracing::info!(
            request = name,
            user = request.spec.username,
            "approved a kubelet serving certificate"
        );
    }
    Ok(())
}

/// Records on the Node that it has the new CA, because its request is deleted after an hour.
async fn mark(client: &Client, node: &Node, new_ca: &str) -> Result<(), String> {
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { NODE_AUTHORITY: new_ca } } }));
    let patch = kube::core::Request::new(NODES).patch(&node.name, &PatchParams::default(), &patch);
    write(client, patch).await.map_err(|error| failed(&format!("annotate Node {}", node.name), error))?;
    tracing::info!(node = node.name, "the node has joined with the new CA");
    Ok(())
}

/// Returns false if another client has changed, created or deleted the object first.
async fn write(
    client: &Client,
    request: Result<http::Request<Vec<u8>>, kube::core::request::Error>,
) -> Result<bool, kube::Error> {
    match client.request::<IgnoredAny>(request.map_err(kube::Error::BuildRequest)?).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(false),
        other => other.map(|_| true),
    }
}

/// Passes all objects at `path` to `each`, and returns the resource version of the list.
async fn list<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    mut each: impl FnMut(T),
) -> Result<String, String> {
    let failed = |error| failed(&format!("list {path}"), error);
    let mut parameters = ListParams::default().limit(PAGE);
    loop {
        let request = kube::core::Request::new(path).list(&parameters);
        let request = request.map_err(kube::Error::BuildRequest).map_err(failed)?;
        let page: Page<T> = client.request(request).await.map_err(failed)?;
        page.items.into_iter().for_each(&mut each);
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => parameters = parameters.continue_token(&token),
            None => return Ok(page.metadata.resource_version.unwrap_or_default()),
        }
    }
}

/// Waits until a request changes after `version`, or until the API server ends the watch. Returns
/// `None` if it cannot watch.
async fn next_change(client: &Client, version: &str) -> Option<()> {
    let request =
        kube::core::Request::new(REQUESTS).watch(&WatchParams::default().disable_bookmarks(), version);
    let events = client.request_events::<IgnoredAny>(request.ok()?).await.ok()?;
    let mut events = pin!(events);
    let started = Instant::now();
    match events.next().await {
        Some(Ok(WatchEvent::Added(_) | WatchEvent::Modified(_) | WatchEvent::Deleted(_))) => Some(()),
        // A watch that fails at once would otherwise cause passes without a pause.
        _ => (started.elapsed() >= MIN_PAUSE).then_some(()),
    }
}
