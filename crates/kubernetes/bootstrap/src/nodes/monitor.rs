//! Follows Nodes and their certificate requests. It approves serving certificates, and reports the
//! nodes that are not ready, are too new, or still depend on an old CA.

use std::collections::BTreeSet;
use std::time::Duration;

use base_names::labels::NODE_AUTHORITY;
use base_status::{NodeCount, NodesOnOldAuthority};
use base_telemetry::quoted;
use base_wait::job::{self, Job, Next, ROUTINE, SOON, TICK};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::{StreamExt as _, stream};
use kube::Client;
use kube::api::{ListParams, WatchParams};
use net::failure::Failure;
use net::tls::TlsError;
use pki_certificates::identities::NODE_USER_PREFIX;
use pki_certificates::{CertificateInfo, bundle_fingerprints};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::node::{self, NODES, Node, list_names, names};
use super::pending::{Claims, NodeIndex, Pending, Sample};
use super::recorder::Recorder;
use super::serving_policy::{Objection, Policy, Request};
use super::signing_request::InvalidRequest;
use super::support::{BundleError, NodeSupport, Shared, first_of};
use super::{inventory, tunnel_webhooks};
use crate::bounded::{self, Projected, Projection, Query, RequestError, failed, object_path, one_line};
use crate::checks;
use crate::events::Warning;

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const SERVING_SIGNER: &str = "spec.signerName=kubernetes.io/kubelet-serving";
const CLIENT_SIGNER: &str = "spec.signerName=kubernetes.io/kube-apiserver-client-kubelet";
const PASS_TIMEOUT: Duration = Duration::from_secs(60);
/// How many Nodes get an Event about their version.
const MAX_NODE_EVENTS: usize = 100;
/// How many requests get an Event about their rejection in one pass.
const MAX_REQUEST_EVENTS: usize = 256;
const CONCURRENT_APPROVALS: usize = 8;
/// For how long a pass starts approvals. The remaining requests are then checked against newer Nodes.
const APPROVAL_TIME: Duration = Duration::from_secs(30);

/// Why a pass has no current view of the nodes.
#[derive(Debug, thiserror::Error)]
enum PassError {
    #[error(transparent)]
    Bundle(#[from] BundleError),
    #[error(transparent)]
    Client(#[from] TlsError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Nodes(#[from] node::ListError),
    #[error("checking the nodes took longer than {PASS_TIMEOUT:?}")]
    Timeout,
}

/// Why a request for a serving certificate stays pending.
#[derive(Debug, thiserror::Error)]
enum NotApproved {
    #[error(transparent)]
    Invalid(InvalidRequest),
    #[error("the control plane's own addresses are not known yet")]
    AddressesUnknown,
    #[error(transparent)]
    Policy(Objection),
}

/// Where the watch of the requests starts after a pass.
struct WatchStart {
    client: Client,
    resource_version: String,
}

/// The result of one list of Nodes.
struct ListedNodes {
    nodes: Vec<Node>,
    /// The epoch of etcd's data in which they were listed.
    epoch: u64,
}

/// The Nodes of one group that are not ready.
#[derive(Default)]
struct UnreadyNodes {
    count: usize,
    first_message: Option<String>,
}

impl UnreadyNodes {
    fn add(&mut self, name: &str, message: &str) {
        self.count += 1;
        if self.first_message.is_none() {
            let message = quoted(&format!("{message:.200}"));
            self.first_message = Some(format!("Node {name} is not ready: {message}"));
        }
    }

    fn summary(&self) -> String {
        first_of(self.first_message.as_slice(), self.count)
    }
}

pub(crate) struct NodeMonitor<'a> {
    support: &'a NodeSupport,
    shared: &'a Shared,
    /// The names of the Events whose cause persists, so that each is created once.
    reported: BTreeSet<String>,
    recorder: Recorder<'a>,
    /// The next pause. It doubles up to [`ROUTINE`]. A change resets it, because a joining node's status
    /// changes soon after its request.
    pause: Duration,
    /// `None` after a failed pass.
    watch: Option<WatchStart>,
}

impl Job for NodeMonitor<'_> {
    async fn pass(&mut self) -> Next {
        let started = Instant::now();
        let checked = timeout(PASS_TIMEOUT, self.check_all()).await.unwrap_or(Err(PassError::Timeout));
        // Rest as long as the pass took, to limit the load while many nodes join. The minimum prevents a
        // busy loop if the watch ends at once.
        sleep(started.elapsed().clamp(TICK / 4, SOON)).await;

        let registry = &self.support.registry;
        checks::NODE_MONITOR.report_failure(registry, checked.as_ref().err().map(|error| Failure::of(error)));
        self.watch = checked.ok();
        if self.watch.is_none() {
            // An outdated report could let a CA rotation continue, or show dead nodes as ready.
            registry.signal(|signals| {
                signals.nodes_on_old_authority = None;
                signals.nodes = None;
            });
            // Nothing is watched now, so a joining node waits for the next pass.
            self.pause = self.pause.min(SOON);
        }

        let nodes = registry.document().signals.nodes;
        if nodes.is_none_or(|it| it.total == 0) {
            self.clear_addon_problems();
        }
        // Nodes are not watched, so only a pass notices that one has become ready.
        if nodes.is_some_and(|it| it.ready < it.total) {
            self.pause = self.pause.min(ROUTINE / 4);
        }

        let pause = self.pause;
        self.pause = ROUTINE.min(pause * 2);
        Next::After(pause)
    }

    async fn woken(&mut self) {
        tokio::select! {
            () = until_request_changes(self.watch.as_ref()) => {}
            () = self.shared.changed.notified() => {}
        }
        self.pause = TICK;
    }
}

impl<'a> NodeMonitor<'a> {
    /// Runs forever. The future can be dropped at any time.
    pub(crate) async fn run(support: &'a NodeSupport, shared: &'a Shared) {
        let recorder = Recorder::new(support, shared);
        job::run(Self { support, shared, reported: BTreeSet::new(), recorder, pause: TICK, watch: None })
            .await;
    }

    /// The add-ons are checked only while there are nodes, so nothing else would clear these problems.
    fn clear_addon_problems(&self) {
        let registry = &self.support.registry;
        checks::DNS.clear(registry);
        checks::ADDONS.clear(registry);
        checks::NEW_ADDONS.clear(registry);
        registry.problem(tunnel_webhooks::CHECK, None);
    }

    /// Checks all Nodes and a sample of the pending requests once.
    async fn check_all(&mut self) -> Result<WatchStart, PassError> {
        let NodeSupport { registry, settings, .. } = self.support;
        let bundle = self.support.bundle()?;
        let authorities = bundle_fingerprints(bundle.as_bytes()).unwrap_or_default();
        // During a rotation, the bundle holds the old CA and then the new one.
        let new_ca = if authorities.len() > 1 { authorities.last() } else { None };
        let client = self.support.watching_client()?;
        // A node that joins gets the new CA only if cluster-info is current.
        let is_published = *self.shared.published_bundle.borrow() == bundle;

        let mut sample = Sample::default();
        let resource_version =
            list(&client, SERVING_SIGNER, Sample::fields(), &mut |it| sample.add(it)).await?;
        // With approval turned off, no request is checked or reported. The list only starts the
        // watch.
        if !settings.nodes.serving_certificates.approve {
            sample = Sample::default();
        }
        let all_pending = sample.count;
        let pending = sample.parse();

        let ListedNodes { nodes, epoch } = self.list_and_report_nodes(&client, &pending).await?;
        let mut events = self.report_versions(&nodes);
        let mut problems = self.approve_requests(&client, &pending, &nodes, &mut events).await;

        let mut on_old_ca: Vec<&Node> = Vec::new();
        if let Some(ca) = new_ca {
            on_old_ca.extend(nodes.iter().filter(|node| node.needs_older_ca(ca)));
            if is_published && !on_old_ca.is_empty() {
                problems.extend(mark_rejoined(&client, &bundle, ca, &mut on_old_ca).await?);
            }
        }

        // `None` means that the settings record is unread, so a restore could have removed Nodes
        // unnoticed. There is then no report, and a CA rotation waits.
        let missing = self.recorder.update(&client, &nodes, epoch).await;
        let report = new_ca.zip(missing).map(|(ca, missing)| NodesOnOldAuthority {
            new_authority: ca.clone(),
            count: on_old_ca.len() + missing.len(),
            names: list_names(on_old_ca.iter().map(|node| &node.name).chain(&missing).map(String::as_str)),
        });
        registry.signal(|it| it.nodes_on_old_authority = report);

        // The requests outside the sample are also still pending.
        let count = problems.len() + all_pending - pending.len();
        let summary = problems.first().map(|it| Failure::caused_by(it, first_of(&[it.to_string()], count)));
        checks::KUBELET_CERTIFICATES.report_failure(registry, summary);

        self.create_events(&client, events).await;
        Ok(WatchStart { client, resource_version })
    }

    /// Approves the requests that the policy allows, and adds an Event for each other one. Returns why
    /// requests stay pending.
    async fn approve_requests(
        &self,
        client: &Client,
        pending: &[Pending],
        nodes: &[Node],
        events: &mut Vec<Warning>,
    ) -> Vec<Failure> {
        let index = NodeIndex::new(nodes);
        let mut allowed = Vec::new();
        let mut problems = Vec::new();
        for Pending { object, request } in pending {
            let checked = match request {
                Ok(request) => self.check(request, &index.concerned_by(request)),
                Err(invalid) => Err(NotApproved::Invalid(*invalid)),
            };
            let Err(objection) = checked else {
                allowed.push(object);
                continue;
            };

            let name = quoted(&format!("{:.63}", object.text("/metadata/name")));
            let reason = one_line(&objection.to_string());
            problems
                .push(Failure::new(format!("CertificateSigningRequest {name} is not approved: {reason}")));
            if problems.len() <= MAX_REQUEST_EVENTS {
                events.push(not_approved(object, &reason));
            }
        }

        // Each approval changes a request, which starts the next pass at once.
        let in_time = stream::iter(allowed).take_until(sleep(APPROVAL_TIME));
        let approvals = in_time.map(|object| approve(client, object)).buffer_unordered(CONCURRENT_APPROVALS);
        let errors: Vec<_> = approvals.filter_map(|result| std::future::ready(result.err())).collect().await;
        problems.extend(errors.iter().map(|error| Failure::of(error)));
        problems
    }

    /// Reports the Nodes' readiness. Returns them with only the addresses that matter to `pending`.
    async fn list_and_report_nodes(
        &self,
        client: &Client,
        pending: &[Pending],
    ) -> Result<ListedNodes, node::ListError> {
        let now = time::OffsetDateTime::now_utc();
        let mut nodes = Vec::new();
        let mut claims = Claims::new(pending);
        let mut joining = UnreadyNodes::default();
        let mut settled = UnreadyNodes::default();
        let mut add = |mut node: Node| {
            claims.drop_unneeded_addresses(&mut node, pending);
            // Only two messages are reported, so the Nodes need not hold theirs in memory.
            let message = std::mem::take(&mut node.message);
            if !node.ready {
                let group = if node.is_new(now) { &mut joining } else { &mut settled };
                group.add(&node.name, &message);
            }
            nodes.push(node);
        };
        let version = node::list(client, &mut add).await?;

        let total = nodes.len();
        let ready = nodes.iter().filter(|node| node.ready).count();
        let new = nodes.iter().filter(|node| node.is_new(now)).count();

        let registry = &self.support.registry;
        registry.signal(|signals| {
            signals.nodes = Some(NodeCount { ready, total });
            signals.new_nodes = new;
        });
        checks::NEW_NODES.report(registry, &joining.summary());
        checks::NODES.report(registry, &settled.summary());
        Ok(ListedNodes { nodes, epoch: inventory::epoch(&version) })
    }

    /// Checks a request against the policy for serving certificates.
    fn check(&self, request: &Request, nodes: &[&Node]) -> Result<(), NotApproved> {
        let NodeSupport { network, settings, join, tunnel, reserved_names, .. } = self.support;
        let (Some(join), Some(tunnel)) = (join.hosts(), tunnel.hosts()) else {
            return Err(NotApproved::AddressesUnknown);
        };

        let mut reserved = reserved_names.clone();
        reserved.extend(join.iter().chain(&tunnel).map(ToString::to_string));
        let policy = Policy { network, settings: &settings.nodes.serving_certificates, reserved: &reserved };
        policy.check(request, nodes).map_err(NotApproved::Policy)
    }

    /// Reports kubelets that are newer than the control plane, and returns the Events for their
    /// Nodes. Neither kubeadm nor the API server stops a kubelet that is one minor version ahead.
    fn report_versions(&self, nodes: &[Node]) -> Vec<Warning> {
        let Some(version) = self.shared.version.get() else { return Vec::new() };
        let message = |nodes: &str| {
            format!("the kubelet on {nodes} is newer than the control plane, which is unsupported")
        };
        let remedy =
            format!("install kubelet and kubeadm {}, or upgrade the control plane", version.series());

        let too_new: Vec<&Node> = nodes.iter().filter(|node| node.is_newer_than(version)).collect();
        let summary =
            if too_new.is_empty() { String::new() } else { message(&names(too_new.iter().copied())) };
        checks::KUBELET_VERSIONS.report(&self.support.registry, &summary);

        let event = |node: &Node| Warning {
            object: json!({ "apiVersion": "v1", "kind": "Node", "name": node.name, "uid": node.uid }),
            reason: "KubeletTooNew",
            message: format!("{}; {remedy}", message(&node.name)),
        };
        too_new.into_iter().take(MAX_NODE_EVENTS).map(event).collect()
    }

    /// Creates the Events that are new. A failure is retried in the next pass.
    async fn create_events(&mut self, client: &Client, warnings: Vec<Warning>) {
        let before = std::mem::take(&mut self.reported);
        for warning in warnings {
            let mut is_published = before.contains(&warning.name());
            if !is_published {
                is_published = warning.publish(client).await;
            }
            if is_published {
                self.reported.insert(warning.name());
            }
        }
    }
}

/// Resolves when a request changes. After a failed pass or watch it never resolves, so that a failure
/// cannot end the pause.
async fn until_request_changes(start: Option<&WatchStart>) {
    if let Some(WatchStart { client, resource_version }) = start
        && bounded::next_change(client, REQUESTS, WatchParams::default(), resource_version).await.is_ok()
    {
        return;
    }
    std::future::pending::<()>().await;
}

/// Marks the nodes that have joined again with `new_ca`, and removes them from `on_old_ca`. A node
/// whose mark fails stays there. Returns those failures.
async fn mark_rejoined(
    client: &Client,
    bundle: &str,
    new_ca: &str,
    on_old_ca: &mut Vec<&Node>,
) -> Result<Vec<Failure>, RequestError> {
    let fields = Projection::new(&["spec.username", "status.certificate"], 64 * 1024);
    let mut rejoined = Vec::new();
    let mut add = |request: Projected| {
        if let Some(name) = joined_with(&request, bundle, new_ca) {
            rejoined.extend(on_old_ca.extract_if(.., |node| node.name == name));
        }
    };
    list(client, CLIENT_SIGNER, fields, &mut add).await?;

    let mut failures = Vec::new();
    for node in rejoined {
        if let Err(error) = mark(client, node, new_ca).await {
            failures.push(Failure::of(&error));
            on_old_ca.push(node);
        }
    }
    Ok(failures)
}

/// Returns the node that has joined with this request, if the CA `new_ca` signed it.
///
/// A node that presents a bootstrap token has just read the bundle from cluster-info. A renewal proves
/// nothing, because the kubelet keeps the bundle with which it joined.
fn joined_with(request: &Projected, bundle: &str, new_ca: &str) -> Option<String> {
    if !request.text("/spec/username").starts_with("system:bootstrap:") {
        return None;
    }

    let issued = STANDARD.decode(request.text("/status/certificate")).ok()?;
    let info = CertificateInfo::parse(&issued, None, Some(bundle.as_bytes())).ok()?;
    let node = info.contents.common_name.strip_prefix(NODE_USER_PREFIX)?;
    (info.issued_by.as_deref() == Some(new_ca)).then(|| node.to_owned())
}

fn not_approved(request: &Projected, reason: &str) -> Warning {
    let name = request.text("/metadata/name");
    Warning {
        object: json!({
            "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
            "name": name, "uid": request.text("/metadata/uid"),
        }),
        reason: "NotApproved",
        message: format!(
            "Not approved automatically: {reason}. If the request is correct, run `kubectl certificate \
             approve`."
        ),
    }
}

async fn approve(client: &Client, request: &Projected) -> Result<(), RequestError> {
    let name = request.text("/metadata/name");
    let patch = json!({
        // Approve only the object that was checked, not a replacement with the same name.
        "metadata": { "resourceVersion": request.text("/metadata/resourceVersion") },
        "status": { "conditions": [{
            "type": "Approved", "status": "True", "reason": "AutoApproved",
            "message": "cluster-bootstrap checked the names against the requesting Node",
        }] },
    });

    let object = object_path("certificates.k8s.io/v1", "certificatesigningrequests", "", name);
    let written = bounded::patch(client, &format!("{object}/approval"), &patch).await;
    if written.map_err(|error| failed(&format!("approve CertificateSigningRequest {name:.63}"), error))? {
        tracing::info!(
            request = name,
            user = request.text("/spec/username"),
            "approved a kubelet serving certificate"
        );
    }
    Ok(())
}

/// Records on the Node that it has the new CA, because its request is deleted after an hour.
async fn mark(client: &Client, node: &Node, new_ca: &str) -> Result<(), RequestError> {
    let patch = json!({ "metadata": { "annotations": { NODE_AUTHORITY: new_ca } } });
    let written = bounded::patch(client, &format!("{NODES}/{}", node.name), &patch).await;
    written.map_err(|error| failed(&format!("annotate Node {}", node.name), error))?;
    tracing::info!(node = node.name, "the node has joined with the new CA");
    Ok(())
}

/// Passes the requests for a signer to `each`, and returns the resource version of the list.
async fn list(
    client: &Client,
    signer: &str,
    fields: Projection,
    each: &mut dyn FnMut(Projected),
) -> Result<String, RequestError> {
    let query = Query::new(REQUESTS, ListParams::default().fields(signer).limit(node::PAGE_SIZE), fields);
    query.all(client, each).await.map_err(|error| failed("list the CertificateSigningRequests", error))
}
