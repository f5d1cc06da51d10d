//! Keeps Nodes ready while the API's address fails (`docs/design/nodes.md#outage-guard`).
//!
//! The node controller only checks that a Lease's `renewTime` grows. The guard adds one microsecond,
//! so the Lease still shows the last real heartbeat.

mod address;
mod evidence;
mod planner;
mod taint;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base_wait::job::{self, Next};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::api::ListParams;
use net::failure::Failure;
use net::tls::TlsError;
use serde_json::json;
use supervisor_runtime::config::HostPort;
use tokio::time::{Instant, sleep_until, timeout};

use self::planner::{Lease, MIN_NODES, Planner, TaintChange};
use super::node::{self, MAX_NODES, Node};
use super::support::{NodeSupport, Shared};
use crate::bounded::{self, Projected, Projection, Query, RequestError, failed};
use crate::checks;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// `RENEW_TIME/SECONDS`: how long the Lease has been guarded. It is void once a kubelet has changed
/// `renewTime`. It keeps a restart of this process from extending the guard.
const GUARDED_FOR: &str = "pilothouse.io/guarded-for";
/// Timeout of a probe, and of the changes to taints in one poll. Neither may delay the renewals much.
const SIDE_TASK_TIMEOUT: Duration = Duration::from_secs(4);
/// How often the nodes' Leases are read. The guard starts at most 30 s into an outage, and the node
/// controller at least 40 s.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while the cluster has too few nodes for an outage.
const IDLE_INTERVAL: Duration = Duration::from_secs(20);
/// Longest age of the list of ready Nodes while one of them is unresponsive.
const NODES_INTERVAL: Duration = Duration::from_secs(30);
const POLL_TIMEOUT: Duration = Duration::from_secs(30);
/// Renews 5,000 Leases in 10 s if a write takes 30 ms.
const CONCURRENT_WRITES: usize = 16;

/// Why a poll may have left Nodes unguarded.
#[derive(Debug, thiserror::Error)]
enum PollError {
    #[error(transparent)]
    Client(#[from] TlsError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Nodes(#[from] node::ListError),
    #[error("kube-node-lease has more than {MAX_NODES} Leases; delete the unused ones")]
    TooManyLeases,
    #[error("checking the nodes' Leases took longer than {POLL_TIMEOUT:?}")]
    Timeout,
}

struct Guard<'a> {
    support: &'a NodeSupport,
    shared: &'a Shared,
    planner: Planner,
    /// When the Leases were last read, or else when the guard started.
    observed: Instant,
    /// When the API's address was last probed.
    probed: Option<Instant>,
    /// The addresses that this process has last recorded as reached, if it has written the record.
    recorded: Option<Vec<HostPort>>,
    /// The names of the ready Nodes.
    ready: BTreeSet<String>,
    /// The names of the Nodes that have the guard's taint.
    tainted: BTreeSet<String>,
    listed: Option<NodeListing>,
    is_guarding: bool,
}

/// The circumstances of the last list of Nodes.
struct NodeListing {
    at: Instant,
    /// The nodes that were unresponsive then.
    unresponsive: Vec<String>,
}

/// Runs forever, unless the guard is off. The future can be dropped at any time.
pub(crate) async fn run(support: &NodeSupport, shared: &Shared) {
    let began = Instant::now();
    let mut guard = Guard {
        support,
        shared,
        planner: Planner::default(),
        observed: began,
        probed: None,
        recorded: None,
        ready: BTreeSet::new(),
        tainted: BTreeSet::new(),
        listed: None,
        is_guarding: false,
    };

    // A duration of zero turns the guard off. Only its earlier taints are left to remove.
    if support.settings.nodes.outage_guard.0.is_zero() {
        let removal = job::repeat(async || {
            let result = timeout(POLL_TIMEOUT, guard.remove_taints()).await;
            let is_removed = matches!(result, Ok(Ok(()))) && guard.tainted.is_empty();
            if is_removed { Next::Done } else { Next::After(IDLE_INTERVAL) }
        });
        return removal.await;
    }

    loop {
        let started = Instant::now();
        let result = timeout(POLL_TIMEOUT, guard.poll()).await.unwrap_or(Err(PollError::Timeout));

        // While the API server starts, the reconcile loop already reports that it does not respond.
        let has_read_leases = guard.observed > began;
        let is_past_startup = has_read_leases || began.elapsed() > IDLE_INTERVAL;
        let failure = match &result {
            Err(error) if is_past_startup => Some(Failure::of(error).context("the outage guard fails")),
            _ => None,
        };
        checks::OUTAGE_GUARD.report_failure(&support.registry, failure);

        // A failed poll may have renewed no Lease, so the status must not count any Node as
        // guarded.
        if result.is_err() {
            support.registry.signal(|signals| {
                if let Some(outage) = &mut signals.node_outage {
                    outage.guarded = 0;
                }
            });
        }

        sleep_until(started + result.unwrap_or(POLL_INTERVAL)).await;
    }
}

impl Guard<'_> {
    /// Reads the Leases, renews those that the planner chooses, and updates the taints. Returns the
    /// time until the next poll.
    async fn poll(&mut self) -> Result<Duration, PollError> {
        let client = &self.support.client(None)?;
        let leases = list_leases(client).await?;
        let interval = if leases.len() < MIN_NODES { IDLE_INTERVAL } else { POLL_INTERVAL };
        let previous = std::mem::replace(&mut self.observed, Instant::now());
        self.planner.observe(leases, previous.elapsed());

        // Listing the Nodes can outlast the poll. A running guard therefore renews the Leases
        // first.
        let was_guarding = self.is_guarding;
        let mut listed = if was_guarding { Ok(()) } else { self.refresh_nodes(client).await };

        self.planner.observe_ready(&self.ready);
        self.probe_address(client).await?;

        let (outage, renewals) = self.planner.plan(&self.ready, self.support.settings.nodes.outage_guard.0);
        let nodes = outage.map_or(0, |it| it.guarded);
        self.is_guarding = nodes > 0;
        if self.is_guarding && !was_guarding {
            tracing::warn!(
                nodes,
                "most nodes stopped sending heartbeats, and the API's address fails; keeping them ready"
            );
        } else if was_guarding && !self.is_guarding {
            tracing::info!(outage_continues = outage.is_some(), "stopped keeping nodes ready");
        }
        self.support.registry.signal(|it| it.node_outage = outage);

        let written = renew_all(client, renewals).await;
        if written.is_err() {
            self.planner.retry();
        }

        if was_guarding {
            listed = self.refresh_nodes(client).await;
        }

        // The next poll continues after a timeout.
        let _ = timeout(SIDE_TASK_TIMEOUT, self.update_taints(client)).await;

        written?;
        listed?;
        Ok(interval)
    }

    /// If a probe is due, tells the planner whether all addresses that the nodes use accept a new
    /// connection. Without recorded addresses, the join address is probed.
    async fn probe_address(&mut self, client: &Client) -> Result<(), RequestError> {
        if !self.planner.needs_probe(self.probed.map_or(Duration::MAX, |at| at.elapsed())) {
            return Ok(());
        }

        let mut addresses = self.shared.node_addresses.borrow().clone();
        if addresses.is_empty() {
            // Without any address, nothing could show a fault on our side.
            if !self.support.join.is_configured() {
                return Ok(());
            }
            addresses.extend(self.support.join.address().ok().flatten());
        }

        if !self.planner.has_address_ever_worked() && evidence::have_worked(client, &addresses).await? {
            self.planner.observe_probe(true);
        }

        // A load balancer that has lost its address counts as a failure.
        let mut succeeded = false;
        if !addresses.is_empty() {
            let probes =
                join_all(addresses.iter().map(|it| address::is_reachable(it, &self.support.identity)));
            succeeded =
                timeout(SIDE_TASK_TIMEOUT, probes).await.is_ok_and(|results| !results.contains(&false));
            self.probed = Some(Instant::now());
            tracing::debug!(?addresses, succeeded, "probed the API's addresses for nodes");
        }

        self.planner.observe_probe(succeeded);
        if succeeded {
            self.record_reached(client, addresses).await;
        } else if self.planner.is_evidence_outdated() {
            self.record_reached(client, Vec::new()).await;
        }
        Ok(())
    }

    /// Keeps the record current, and only logs a failure. A tenant's policy may deny the record, which only
    /// the next process needs.
    async fn record_reached(&mut self, client: &Client, addresses: Vec<HostPort>) {
        if self.recorded.as_ref() == Some(&addresses) {
            return;
        }
        // A write that hangs must not delay the renewals.
        match timeout(SIDE_TASK_TIMEOUT, evidence::record(client, &addresses)).await {
            Ok(Ok(())) => self.recorded = Some(addresses),
            Ok(Err(error)) => tracing::debug!("{error}"),
            Err(_elapsed) => tracing::debug!("cannot record the reached addresses in time"),
        }
    }

    /// Adds and removes the planned taints, and only logs failures. The taint is only a preference,
    /// so a failure is no failure of the guard.
    async fn update_taints(&mut self, client: &Client) {
        let write = |TaintChange { name, is_tainted }: TaintChange| async move {
            (taint::set(client, &name, is_tainted).await, name, is_tainted)
        };
        let changes = self.planner.taint_changes(&self.tainted);
        let mut writes = stream::iter(changes).map(write).buffer_unordered(CONCURRENT_WRITES);

        while let Some((result, name, is_tainted)) = writes.next().await {
            match result {
                Ok(true) if is_tainted => {
                    self.tainted.insert(name);
                }
                Ok(true) => {
                    self.tainted.remove(&name);
                }
                // The Node has changed meanwhile. The next poll tries again.
                Ok(false) => {}
                Err(error) => tracing::debug!("{error}"),
            }
        }
    }

    /// Removes the taints from before the guard was turned off. Those that remain stay in `tainted`.
    async fn remove_taints(&mut self) -> Result<(), PollError> {
        let client = &self.support.client(None)?;
        self.refresh_nodes(client).await?;
        self.update_taints(client).await;
        Ok(())
    }

    /// Updates `ready` and `tainted`. Nodes are much larger than Leases, so they are read only at
    /// the start and while heartbeats are missing.
    async fn refresh_nodes(&mut self, client: &Client) -> Result<(), node::ListError> {
        let unresponsive: Vec<String> = self.planner.unresponsive().cloned().collect();
        if self.is_listing_current(&unresponsive) {
            return Ok(());
        }

        let mut ready = BTreeSet::new();
        let mut tainted = BTreeSet::new();
        let mut add = |node: Node| {
            if node.has_guard_taint {
                tainted.insert(node.name.clone());
            }
            if node.ready {
                ready.insert(node.name);
            }
        };
        node::list(client, &mut add).await?;

        // Wake the node monitor, whose report of the ready Nodes may be outdated.
        if ready != self.ready || unresponsive.is_empty() {
            self.shared.changed.notify_one();
        }

        self.ready = ready;
        self.tainted = tainted;
        self.listed = Some(NodeListing { at: Instant::now(), unresponsive });
        Ok(())
    }

    /// Whether the last list of Nodes still applies, now that these nodes are `unresponsive`.
    fn is_listing_current(&self, unresponsive: &[String]) -> bool {
        let Some(listed) = &self.listed else { return false };
        if unresponsive != listed.unresponsive.as_slice() {
            return false;
        }

        let may_become_unready = unresponsive.iter().any(|name| self.ready.contains(name));
        !may_become_unready || listed.at.elapsed() < NODES_INTERVAL
    }
}

async fn list_leases(client: &Client) -> Result<BTreeMap<String, Lease>, PollError> {
    let paths = ["metadata.name", "metadata.resourceVersion", "spec.renewTime", "spec.leaseDurationSeconds"];
    let fields = Projection::new(&paths, 8192)
        .with_fields_of(&json!({"metadata": {"annotations": {GUARDED_FOR: ""}}}));

    let mut leases = BTreeMap::new();
    let mut add = |object: Projected| {
        // One Lease above the limit is enough to notice the excess.
        if leases.len() <= MAX_NODES
            && let Some(lease) = parse(&object, Timestamp::now())
        {
            leases.insert(object.text("/metadata/name").to_owned(), lease);
        }
    };

    let query = Query::new(LEASES, ListParams::default().limit(500), fields);
    query.all(client, &mut add).await.map_err(|error| failed("list the nodes' Leases", error))?;
    if leases.len() > MAX_NODES {
        return Err(PollError::TooManyLeases);
    }
    Ok(leases)
}

/// Returns `None` for a Lease without a renewal time or a duration, which the guard ignores.
fn parse(object: &Projected, now: Timestamp) -> Option<Lease> {
    let renewed: Timestamp = object.text("/spec/renewTime").parse().ok()?;
    let annotation = object.value["metadata"]["annotations"][GUARDED_FOR].as_str().unwrap_or_default();
    let guarded_for = annotation.strip_prefix(&format!("{renewed}/")).and_then(|it| it.parse::<u32>().ok());

    Some(Lease {
        resource_version: object.text("/metadata/resourceVersion").parse().ok()?,
        renewed: renewed.as_microsecond(),
        age: now.duration_since(renewed).try_into().unwrap_or_default(),
        duration: Duration::from_secs(object.value["spec"]["leaseDurationSeconds"].as_u64()?),
        guarded_for: Duration::from_secs(guarded_for.unwrap_or_default().into()),
    })
}

/// Renews all Leases, even if some fail. Returns the first failure.
async fn renew_all(client: &Client, renewals: Vec<(&str, &Lease)>) -> Result<(), RequestError> {
    let writes = stream::iter(renewals).map(|(name, lease)| renew(client, name, lease));
    let mut results = writes.buffer_unordered(CONCURRENT_WRITES);

    let mut outcome = Ok(());
    while let Some(result) = results.next().await {
        outcome = outcome.and(result);
    }
    outcome
}

/// Renews a node's Lease by one microsecond. Every write must advance `renewTime`. After any other
/// write, Kubernetes 1.37 keeps a dead node ready.
async fn renew(client: &Client, name: &str, lease: &Lease) -> Result<(), RequestError> {
    let Ok(renewed) = Timestamp::from_microsecond(lease.renewed + 1) else { return Ok(()) };
    let patch = json!({
        "metadata": {
            // Never overwrite a heartbeat.
            "resourceVersion": lease.resource_version.to_string(),
            "annotations": {GUARDED_FOR: format!("{renewed}/{}", lease.guarded_for.as_secs())},
        },
        "spec": { "renewTime": MicroTime(renewed) },
    });
    let written = bounded::patch(client, &format!("{LEASES}/{name}"), &patch).await;
    written.map(drop).map_err(|error| failed(&format!("renew the Lease of Node {name}"), error))
}
