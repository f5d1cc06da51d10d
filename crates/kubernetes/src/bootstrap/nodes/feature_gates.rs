//! Checks the feature gates for the nodes against those that the running API servers know (ADR 93).

use std::time::Duration;

use net::tls::{TlsError, TlsFiles, http_client};
use supervisor_runtime::config::NodeGates;
use supervisor_runtime::probes::body::lines_starting_with;

/// The start of the line that kube-apiserver has for each gate (k8s.io/component-base
/// `metrics/prometheus/feature`).
const METRIC: &str = "kubernetes_feature_enabled{name=\"";
const TIMEOUT: Duration = Duration::from_secs(10);

/// The reason why the nodes do not get their gates.
#[derive(Debug, thiserror::Error)]
pub(super) enum GateError {
    #[error("cannot create a client for the API server")]
    Client(#[from] TlsError),
    #[error("cannot read the API server's feature gates")]
    Request(#[from] reqwest::Error),
    #[error(
        "the running Kubernetes version has no feature gate {gate}, so the nodes keep their configuration; \
         remove the gate from {key}"
    )]
    Unknown { key: &'static str, gate: String },
}

/// Checks that the API server at `server` knows every gate. Sends no request if there are none.
pub(super) async fn check(server: &str, identity: &TlsFiles, all: &[NodeGates]) -> Result<(), GateError> {
    if all.is_empty() {
        return Ok(());
    }
    let client = http_client(&identity.authority, Some(identity), TIMEOUT)?;
    let url = format!("{}/metrics", server.trim_end_matches('/'));
    let response = client.get(url).send().await?.error_for_status()?;
    let known = lines_starting_with(response, &[METRIC]).await?;
    // The operator can turn the metric off with `--disabled-metrics`.
    if known.is_empty() {
        return Ok(());
    }
    for program in all {
        if let Some(gate) = program.gates.keys().find(|gate| !known.contains(&format!("{METRIC}{gate}\""))) {
            return Err(GateError::Unknown { key: program.key, gate: gate.clone() });
        }
    }
    Ok(())
}
