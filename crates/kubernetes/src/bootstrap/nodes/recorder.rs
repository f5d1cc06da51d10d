//! Writes cluster-bootstrap's part of the settings record, and annotates each Node with the address
//! at which it has joined (ADR 70).

use std::time::Duration;

use base_names::labels::NODE_API_ADDRESS;
use base_telemetry::error_chain;
use kube::Client;
use net::health::{Problem, Reason};
use serde_json::json;
use supervisor_runtime::SettingsWriter;
use supervisor_runtime::records::{RecordedSettings, Update, cloud_cluster_name};
use tokio::time::Instant;

use super::node::{NODES, Node, names};
use super::support::{NodeSupport, Shared};
use super::used_settings::{is_configured, used_settings};
use crate::bootstrap::bounded;

/// How long the cached record is used while nothing changes. Only an operator changes this part.
const CACHE_TTL: Duration = Duration::from_secs(600);
/// Limits the time that a large cluster takes from approving certificates.
const MAX_ANNOTATIONS_PER_PASS: usize = 100;
const CHECK: &str = "nodeAddresses";

pub(super) struct Recorder<'a> {
    support: &'a NodeSupport,
    shared: &'a Shared,
    cached: Option<(RecordedSettings, Instant)>,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(support: &'a NodeSupport, shared: &'a Shared) -> Self {
        Self { support, shared, cached: None }
    }

    /// Brings the record and the annotations up to date. The next pass repeats what has failed.
    pub(super) async fn update(&mut self, client: &Client, nodes: &[Node]) {
        let Some(record) = &self.support.settings_record else { return };
        let is_current = self.cached.as_ref().is_some_and(|(cached, read_at)| {
            read_at.elapsed() < CACHE_TTL && self.next(cached, nodes) == *cached
        });
        if !is_current {
            // After a failure, each pass tries again. That also clears a problem whose cause is gone.
            self.cached = None;
            let Some(written) = self.write(record, nodes).await else { return };
            self.cached = Some((written, Instant::now()));
        }
        let used = self.cached.as_ref().and_then(|(cached, _)| cached.nodes.as_ref());
        let mut addresses = used.into_iter().flat_map(|settings| &settings.addresses);
        self.shared.node_addresses.replace(addresses.clone().filter_map(|text| text.parse().ok()).collect());
        if let Some(configured) = self.configured_names() {
            let removed = addresses.find(|address| !is_configured(address, &configured));
            self.support.registry.problem(CHECK, removed.map(|address| address_is_used(address, nodes)));
        }
        if let Some(address) = used.and_then(|settings| settings.join_address.as_ref()) {
            self.annotate(client, nodes, address).await;
        }
    }

    fn next(&self, stored: &RecordedSettings, nodes: &[Node]) -> RecordedSettings {
        let NodeSupport { network, settings, .. } = self.support;
        let join_address = self.shared.join_address.borrow().as_ref().map(ToString::to_string);
        let cloud = &settings.cloud_controller_manager;
        RecordedSettings {
            nodes: used_settings(stored.nodes.as_ref(), nodes, network, join_address.as_deref()),
            cloud_cluster_name: cloud_cluster_name(settings, &cloud.extra_args).filter(|_| cloud.enabled),
            ..stored.clone()
        }
    }

    /// Returns the stored record, or `None` after a failure.
    async fn write(&self, record: &SettingsWriter, nodes: &[Node]) -> Option<RecordedSettings> {
        let mut result = None;
        let update = |stored: Option<RecordedSettings>| {
            let stored = stored?;
            result = Some(self.next(&stored, nodes));
            result.clone().filter(|next| *next != stored)
        };
        match record.try_update(update).await {
            Ok(Update::Written | Update::Skipped) => return result,
            Ok(Update::Conflict) => self.shared.changed.notify_one(),
            // The writer has reported the problem.
            Err(_) => {}
        }
        None
    }

    /// Returns the names that the values and the load balancer give the API servers, once they are known.
    fn configured_names(&self) -> Option<Vec<String>> {
        let hosts = self.support.join.hosts()?;
        Some(hosts.iter().map(ToString::to_string).chain(self.support.reserved_names.clone()).collect())
    }

    async fn annotate(&self, client: &Client, nodes: &[Node], address: &str) {
        let patch = json!({ "metadata": { "annotations": { NODE_API_ADDRESS: address } } });
        for node in nodes.iter().filter(|node| node.needs_address_annotation()).take(MAX_ANNOTATIONS_PER_PASS)
        {
            if let Err(error) = bounded::patch(client, &format!("{NODES}/{}", node.name), &patch).await {
                tracing::debug!(node = node.name, error = error_chain(&error), "cannot annotate the Node");
                return;
            }
            // The next pass moves the record on to the current join address.
            self.shared.changed.notify_one();
        }
    }
}

/// The certificate authority keeps the name in the certificates, so this change is not applied.
fn address_is_used(address: &str, nodes: &[Node]) -> Problem {
    let uses_it =
        |node: &&Node| node.needs_address_annotation() || node.api_address.as_deref() == Some(address);
    Problem::new(
        Reason::ChangeRejected,
        format!(
            "{address} is no longer an address of the API servers, but these nodes still use it: {}",
            names(nodes.iter().filter(uses_it))
        ),
        format!(
            "revert the values that removed the address, with those of its Service or route. If {address} still \
             leads to the API servers, append it to apiServer.externalAddresses. Or move each node with \
             `pilothouse join-command --refresh`, and then remove its annotation {NODE_API_ADDRESS}"
        ),
    )
}
