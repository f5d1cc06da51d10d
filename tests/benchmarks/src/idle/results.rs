//! The saved results behind the page. Measuring a part again replaces only that part.

use std::path::Path;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::sample::Sample;

const FILE: &str = "idle.json";

/// The latest run of each part.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Results {
    /// The first side is bare.
    pub(super) single: Option<Run<Vec<Idle>>>,
    /// The first side is bare.
    pub(super) highly_available: Option<Run<Vec<Idle>>>,
    pub(super) wake: Option<Run<Wake>>,
    /// The first side has Go's default.
    pub(super) gc: Option<Run<Vec<Gc>>>,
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
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Idle {
    pub(super) name: String,
    pub(super) millicores: Split,
    /// Resident memory that no file backs, in MiB.
    pub(super) memory: Split,
}

/// A sum over all processes, and the share of the Pilothouse binaries. One value per round.
#[derive(Debug, Default, Serialize, Deserialize)]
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
    /// From a request to a sleeping control plane until the response. Only successful requests.
    pub(super) pilothouse: Sample,
    pub(super) failed_requests: u32,
}

/// What a control plane used with one value of `GOGC`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Gc {
    pub(super) idle: Idle,
    /// The CPU seconds of all processes until the control plane was ready.
    pub(super) start_cpu: Sample,
    /// The CPU time of all processes under load, in milliseconds per request.
    pub(super) request_cpu: Sample,
    /// Resident memory that no file backs under load, in MiB.
    pub(super) load_memory: Sample,
}

impl Results {
    /// Reads the results in `directory`. A missing file yields empty results.
    pub(super) fn read(directory: &Path) -> Result<Self> {
        let path = directory.join(FILE);
        if !path.exists() {
            return Ok(Self::default());
        }
        let text = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("cannot parse {}", path.display()))
    }

    /// Saves the results in `directory`.
    pub(super) fn write(&self, directory: &Path) -> Result<()> {
        std::fs::create_dir_all(directory)?;
        let text = serde_json::to_string_pretty(self)? + "\n";
        Ok(base_fs::write_public(&directory.join(FILE), text.as_bytes())?)
    }
}
