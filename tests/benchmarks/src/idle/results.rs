//! The saved results behind the page. Measuring a part again replaces only that part.

use serde::{Deserialize, Serialize};

use crate::sample::Sample;

/// The latest run of each part.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Results {
    /// The first side is bare.
    pub(super) single: Option<Run<Vec<Idle>>>,
    /// The first side is bare.
    pub(super) highly_available: Option<Run<Vec<Idle>>>,
    pub(super) wake: Option<Run<Wake>>,
}

/// The measurements of a part, and how they were taken.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Run<T> {
    /// The date, such as `2026-12-20`.
    pub(super) day: String,
    pub(super) machine: String,
    pub(super) rounds: u32,
    pub(super) settle_seconds: u64,
    pub(super) round_seconds: u64,
    pub(super) measured: T,
}

/// What an idle control plane used.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Idle {
    pub(super) name: String,
    pub(super) millicores: Split,
    /// Resident memory that no file backs, in MiB.
    pub(super) memory: Split,
}

/// A sum over all processes, and the share of the Pilothouse binaries. One value per round.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Split {
    pub(super) all: Sample,
    pub(super) ours: Sample,
}

/// Times in seconds.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Wake {
    /// From the start of a bare kube-apiserver until it is ready.
    pub(super) bare: Sample,
    /// From a request to a stopped control plane until the response. Only successful requests.
    pub(super) pilothouse: Sample,
    /// The same for a frozen control plane.
    pub(super) frozen: Sample,
    pub(super) failed_requests: u32,
}
