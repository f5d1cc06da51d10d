//! The flags of `pilothouse up`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use serde_json::{Value, json};
use supervisor_runtime::config::{Document, ValueArguments};

use super::selection::{DownloadArguments, Selection, own_directory, positive_duration};
use crate::local::{ADVERTISED, UpRequest};

/// Largest size, in bytes, of the merged values that `--detach` passes on.
const MAX_VALUES_SIZE: u64 = 1024 * 1024;

#[derive(Debug, Args)]
pub(crate) struct UpArguments {
    /// Run in the background, and return when the control plane is ready
    #[arg(long)]
    pub(crate) detach: bool,
    /// Longest time that --detach waits for readiness
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = positive_duration)]
    pub(crate) timeout: Duration,
    /// Validate the values, and print them merged with the saved ones. Starts and saves nothing, and
    /// checks neither the binaries nor an external etcd
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Marks the background process that --detach starts, and names the file with its values
    #[arg(long, hide = true)]
    pub(crate) background: Option<PathBuf>,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    values: ValueArguments,
    #[command(flatten)]
    shortcuts: Shortcuts,
    #[command(flatten)]
    binaries: Binaries,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Shortcuts (override --values and --set)")]
struct Shortcuts {
    /// Number of etcd members: 1, 3 or 5. Sets etcd.replicas [default: 3]
    #[arg(long, value_name = "COUNT")]
    etcd: Option<u32>,
    /// Number of API servers, from 1 to 8. Sets apiServer.replicas [default: 2]
    #[arg(long, value_name = "COUNT")]
    api_servers: Option<u32>,
    /// Port of the Kubernetes API. Sets apiServer.service.port [default: 6443]
    #[arg(long, env = "PILOTHOUSE_PORT", value_name = "PORT")]
    port: Option<u16>,
    /// Serve the API on this address as well as on 127.0.0.1, so that nodes and Pods can reach it.
    /// `none` clears it. Sets advertise.endpoints.addresses
    #[arg(long, value_name = "IP")]
    advertise_address: Option<String>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Binaries")]
struct Binaries {
    #[command(flatten)]
    download: DownloadArguments,
    /// Use etcd, kube-apiserver, kube-controller-manager and kube-scheduler from this directory
    /// instead of downloading them
    #[arg(long, env = "PILOTHOUSE_COMPONENTS", value_name = "DIR", conflicts_with = "kubernetes")]
    components: Option<PathBuf>,
    /// Directory of the Pilothouse supervisor binaries [default: the directory of pilothouse]
    #[arg(long, env = "PILOTHOUSE_SUPERVISORS", value_name = "DIR")]
    supervisors: Option<PathBuf>,
}

impl UpArguments {
    /// Builds the request. The background process of `--detach` consumes its values file here.
    pub(crate) fn into_request(self) -> Result<UpRequest> {
        let values = match &self.background {
            Some(file) => take_values_file(file)?,
            None => self.values_with_shortcuts()?,
        };
        let supervisors = self.binaries.supervisors.or_else(own_directory);
        Ok(UpRequest {
            values,
            paths: self.selection.paths()?,
            name: self.selection.name,
            components: self.binaries.components,
            supervisors: supervisors.context("cannot locate the pilothouse binary; set --supervisors")?,
            mirror: self.binaries.download.mirror,
        })
    }

    fn values_with_shortcuts(&self) -> Result<Document> {
        let mut values = self.values.document()?;
        let given = &self.shortcuts;
        for (key, value) in [
            ("etcd.replicas", given.etcd.map(Value::from)),
            ("apiServer.replicas", given.api_servers.map(Value::from)),
            ("apiServer.service.port", given.port.map(Value::from)),
            (ADVERTISED, given.advertise_address.as_deref().map(advertised_addresses)),
            ("kubernetesVersion", self.binaries.download.kubernetes.map(|it| it.kubernetes().into())),
        ] {
            if let Some(value) = value {
                values.set(key, value);
            }
        }
        Ok(values)
    }
}

/// Reads and removes the file in which `--detach` passes the values to its background process.
fn take_values_file(file: &Path) -> Result<Document> {
    let text = base_fs::read_private(file, MAX_VALUES_SIZE)?;
    base_fs::remove_file(file)?;
    Ok(Document::from_file(&text, "--background")?)
}

/// Converts `--advertise-address` into the list that it sets.
fn advertised_addresses(flag: &str) -> Value {
    if flag == "none" { json!([]) } else { json!([flag]) }
}
