//! The job that builds the objects for nodes from their inputs, and keeps them applied.

use std::collections::BTreeSet;
use std::future::pending;

use base_telemetry::error_chain;
use base_wait::job::{self, Job, Next, RETRY, SOON};
use futures_util::FutureExt as _;
use futures_util::future::{Fuse, LocalBoxFuture};
use k8s_openapi::apimachinery::pkg::version::Info;
use net::failure::Failure;
use pki_certificates::fingerprints_without_parents;
use serde_json::json;
use supervisor_flags::Release;
use supervisor_runtime::config::HostPort;
use supervisor_runtime::records::NotAVersion;

use super::addon_reports::AddonReports;
use super::round_error::{RoundError, with_timeout};
use super::{NodeSupport, RecordedVersion, Shared};
use crate::bounded::{self, Projection, failed, short_failure};
use crate::checks;
use crate::node_inputs::NodeObjects;
use crate::nodes::dns_budget;
use crate::nodes::feature_gates::{self, GateError};
use crate::nodes::kubeadm::CLUSTER_INFO;
use crate::reconcile::Reconciler;
use crate::reconcile::desired::{Desired, short_hash};
use crate::reconcile::drift::Drift;

/// Memory for the CA bundle in `kube-root-ca.crt`.
const MAX_BUNDLE_BYTES: usize = 256 * 1024;

/// The inputs of the objects that can change while the process runs.
#[derive(PartialEq)]
struct Variables {
    version: Release,
    bundle: String,
    pod_bundle_hash: String,
    join_address: Option<HostPort>,
    tunnel_address: Option<HostPort>,
    dns_budget_blocks: bool,
    without_manifest: BTreeSet<String>,
}

/// What earlier rounds have found.
#[derive(Default)]
struct RoundState {
    /// The join address that the API servers' certificate was found to cover.
    verified_address: Option<HostPort>,
    /// The version that was found to have all feature gates for the nodes.
    version_with_gates: Option<Release>,
    /// The names of the `objects` that are not applied because of their gates. Their Pods are still
    /// checked, and manifests still cannot overwrite them.
    withheld: Vec<&'static str>,
    /// The cluster CA bundle as PEM.
    bundle: String,
    /// Identifies the bundle that new Pods get.
    pod_bundle_hash: String,
    /// Whether a disruption budget for CoreDNS would block a drain forever.
    dns_budget_blocks: bool,
    /// The objects of the last round.
    objects: Vec<Desired>,
    /// The inputs from which `objects` were built.
    rendered_from: Option<Variables>,
    /// Whether the last round has applied `objects`, and none has changed since.
    is_applied: bool,
    /// Where to watch for changes to `objects`. A round that applies them sets it, and the job
    /// then takes it.
    drift: Option<Drift>,
    addons: AddonReports,
}

/// The job that keeps the objects applied.
struct Rounds<'a> {
    support: &'a NodeSupport,
    shared: &'a Shared,
    reconciler: &'a Reconciler,
    state: RoundState,
    /// This stays pending until a round has set up watches.
    object_changed: Fuse<LocalBoxFuture<'a, ()>>,
}

impl Job for Rounds<'_> {
    async fn pass(&mut self) -> Next {
        let Self { support, shared, reconciler, ref mut state, .. } = *self;
        let result = support.round(reconciler, shared, state).await;
        let failure = result.as_ref().err().map(|error| Failure::of(error));
        checks::NODE_OBJECTS.report_failure(&support.registry, failure);

        // The manifests wait for the first round, even if it had nothing to apply.
        let has_compared_objects = state.drift.is_some();
        if has_compared_objects || shared.objects.borrow().is_none() {
            shared.objects.send_replace(Some(state.objects.clone()));
        }
        state.addons.refresh(support, shared, &state.objects).await;

        if let Some(watches) = state.drift.take() {
            self.object_changed = watches.wait(reconciler).boxed_local().fuse();
        }
        // The inputs are files and watched objects, so a round sends no request unless they have changed.
        if result.is_ok() { Next::After(SOON) } else { Next::Retry(RETRY) }
    }

    /// A changed object does not shorten the pause, so a controller that fights back causes little load.
    async fn woken(&mut self) {
        (&mut self.object_changed).await;
        self.state.is_applied = false;
        pending::<()>().await;
    }
}

impl NodeSupport {
    /// Applies the objects for nodes, and applies them again after each change. Runs forever.
    pub(in crate::nodes) async fn maintain_objects(&self, shared: &Shared) {
        let reconciler = Reconciler::new(self.server.clone(), self.identity.clone());
        let (state, object_changed) = (RoundState::default(), Fuse::terminated());
        job::run(Rounds { support: self, shared, reconciler: &reconciler, state, object_changed }).await;
    }

    /// Applies the objects if they or the inputs have changed.
    async fn round(
        &self,
        reconciler: &Reconciler,
        shared: &Shared,
        state: &mut RoundState,
    ) -> Result<(), RoundError> {
        let version = with_timeout(self.version(shared)).await?;
        let bundle = self.bundle()?;
        let previous_version = shared.version.replace(Some(version));
        if previous_version != Some(version) || bundle != state.bundle {
            shared.changed.notify_one();
        }
        state.bundle = bundle;

        // Without an address for nodes or a tunnel, there is nothing to apply.
        if !self.join.is_configured() && !self.tunnel.is_configured() {
            return Ok(());
        }

        // An unusable address fails the round only at its end, so that the other objects are applied.
        let join_address = with_timeout(self.verify_join_address(state)).await;
        shared.set_join_address(state.verified_address.as_ref());
        let tunnel_address = self.tunnel.address();
        self.update_pod_bundle_hash(state).await?;
        self.update_dns_budget(state).await;

        let gates = self.withhold_unknown_gates(version, state).await;

        // An address that has failed counts as unknown here, which leaves its objects alone.
        let variables = Variables {
            version,
            bundle: state.bundle.clone(),
            pod_bundle_hash: state.pod_bundle_hash.clone(),
            join_address: join_address.as_ref().cloned().unwrap_or_default(),
            tunnel_address: tunnel_address.clone().unwrap_or_default(),
            dns_budget_blocks: state.dns_budget_blocks,
            without_manifest: shared.without_manifest.borrow().clone(),
        };
        let has_cluster_info = variables.join_address.is_some();

        if state.rendered_from.as_ref() != Some(&variables) {
            let objects = self.render(&variables);
            if objects != state.objects {
                state.is_applied = false;
            }
            state.objects = objects;
            state.rendered_from = Some(variables);
        }

        if !state.is_applied {
            apply_objects(reconciler, shared, state, has_cluster_info).await?;
        }

        if self.network.dns_address().is_none() {
            return Err(RoundError::NoDnsAddress);
        }
        gates?;
        join_address?;
        tunnel_address?;
        Ok(())
    }

    /// Builds the objects for nodes.
    fn render(&self, variables: &Variables) -> Vec<Desired> {
        let inputs = NodeObjects {
            cluster_name: &self.cluster_name,
            network: &self.network,
            settings: &self.settings,
            version: variables.version,
            bundle: &variables.bundle,
            pod_bundle_hash: variables.pod_bundle_hash.clone(),
            join_address: variables.join_address.clone(),
            dns_budget_blocks: variables.dns_budget_blocks,
            tunnel: self.tunnel.is_configured(),
            tunnel_address: variables.tunnel_address.clone(),
        };

        let mut objects = inputs.desired();
        for object in objects.iter_mut().filter(|it| it.exists) {
            object.has_no_manifest =
                self.settings.manifests.is_empty() || variables.without_manifest.contains(&object.path());
        }
        objects
    }

    /// Keeps the objects with feature gates from being applied, unless `version` has all of the
    /// gates. An unknown gate would stop kube-proxy on one node after another, and the kubelet of
    /// each new node.
    async fn withhold_unknown_gates(
        &self,
        version: Release,
        state: &mut RoundState,
    ) -> Result<(), GateError> {
        if state.version_with_gates == Some(version) && state.withheld.is_empty() {
            return Ok(());
        }

        let gates = self.settings.node_gates();
        if let Err(error) =
            Box::pin(feature_gates::check(&self.server, &self.identity, version, &gates)).await
        {
            state.withheld = gates.iter().map(|it| it.object).collect();
            return Err(error);
        }

        state.version_with_gates = Some(version);
        state.withheld.clear();
        state.is_applied = false;
        Ok(())
    }

    /// Records whether the disruption budget of CoreDNS would block an eviction. An eviction
    /// changes the Deployment's status, which causes a round and thus this check.
    async fn update_dns_budget(&self, state: &mut RoundState) {
        let is_due = !state.is_applied || state.addons.is_due(self);
        if !is_due || !self.settings.addons.core_dns.enabled {
            return;
        }

        let failure = |error| failed("check the disruption budget of CoreDNS", error);
        let check = async { Ok(dns_budget::would_block(&self.client(None)?).await.map_err(failure)?) };
        match with_timeout(Box::pin(check)).await {
            Ok(blocks) => state.dns_budget_blocks = blocks,
            Err(why) => tracing::debug!("{}", error_chain(&why)),
        }
    }

    /// Updates the hash of the CA bundle that Pods get. No request is needed once that bundle
    /// equals this process's own.
    async fn update_pod_bundle_hash(&self, state: &mut RoundState) -> Result<(), RoundError> {
        if state.pod_bundle_hash != bundle_hash(&state.bundle) {
            let pod_bundle = with_timeout(self.pod_bundle(&state.bundle)).await?;
            state.pod_bundle_hash = bundle_hash(&pod_bundle);
        }
        Ok(())
    }

    /// Returns the version that all API servers have reached.
    async fn version(&self, shared: &Shared) -> Result<Release, RoundError> {
        let recorded = match &self.version_record {
            Some(record) if record.is_remote() => shared.recorded_version.get(),
            Some(record) => RecordedVersion::of(record.read().await),
            None => RecordedVersion::Missing,
        };

        match recorded {
            RecordedVersion::At(version) => Ok(version),
            RecordedVersion::NewerFormat => Err(RoundError::UnusableVersionRecord(NotAVersion::Newer)),
            RecordedVersion::Unread => Err(RoundError::UnreadVersionRecord),
            // The record appears shortly after the first start, when all API servers are equal.
            RecordedVersion::Missing => {
                let info = self.api_server_version().await?;
                Release::served(&info.git_version, info.emulation_minor.as_deref())
                    .map_err(RoundError::Version)
            }
        }
    }

    async fn api_server_version(&self) -> Result<Info, RoundError> {
        Ok(self.client(None)?.apiserver_version().await.map_err(|error| failed("get /version", error))?)
    }

    /// Returns the join address once an API server's certificate covers it, and notes that in `state`.
    /// A wrong address would reach every kube-proxy, and disconnect it.
    async fn verify_join_address(&self, state: &mut RoundState) -> Result<Option<HostPort>, RoundError> {
        let Some(address) = self.join.address()? else { return Ok(None) };
        if state.verified_address.as_ref() != Some(&address) {
            let host = address.host.to_string();
            if let Err(error) = self.client(Some(&host))?.apiserver_version().await {
                // Distinguish a wrong name from an outage.
                self.api_server_version().await?;
                tracing::debug!(host, error = error_chain(&error), "cannot verify the join address");
                return Err(RoundError::NotInCertificate { host });
            }
            state.verified_address = Some(address.clone());
        }
        Ok(Some(address))
    }

    /// Returns the bundle that kube-controller-manager publishes for Pods. It lags behind `own`, and
    /// an add-on that restarted too early would keep the old bundle.
    async fn pod_bundle(&self, own: &str) -> Result<String, RoundError> {
        let fields = Projection::new(&[], MAX_BUNDLE_BYTES).with_fields_of(&json!({"data": {"ca.crt": ""}}));
        let path = "/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt";
        let found = bounded::get(&self.client(None)?, path, &fields).await;
        let found = found.map_err(|error| failed("get ConfigMap kube-system/kube-root-ca.crt", error))?;
        let published = found.as_ref().and_then(|map| map.value["data"]["ca.crt"].as_str());
        Ok(published.unwrap_or(own).to_owned())
    }
}

/// Applies `state.objects`, and starts the watches that find later changes to them.
async fn apply_objects(
    reconciler: &Reconciler,
    shared: &Shared,
    state: &mut RoundState,
    has_cluster_info: bool,
) -> Result<(), RoundError> {
    state.is_applied = false;
    state.addons.expire();
    state.drift = Some(Drift::from_now(reconciler, &state.objects).await);

    let objects =
        state.objects.iter().filter(|object| state.withheld.iter().all(|name| object.name != *name));
    // cluster-info has its own round, so that a rejected add-on cannot stall a CA rotation.
    let (cluster_info, others): (Vec<_>, Vec<_>) =
        objects.cloned().partition(|object| object.name == CLUSTER_INFO);
    let cluster_info_result = reconciler.round(&cluster_info).await;
    if has_cluster_info && cluster_info_result.is_ok() {
        shared.published_bundle.replace(state.bundle.clone());
    }

    let others_result = reconciler.round(&others).await;
    cluster_info_result.and(others_result).map_err(|error| RoundError::Apply(short_failure(&error)))?;
    state.is_applied = true;
    Ok(())
}

/// Hashes the CAs of a bundle. The hash ignores PEM formatting, and the parent CAs that only the
/// bundle for Pods has.
fn bundle_hash(bundle: &str) -> String {
    short_hash(&fingerprints_without_parents(bundle.as_bytes()).unwrap_or_default().concat())
}

#[cfg(test)]
mod tests;
