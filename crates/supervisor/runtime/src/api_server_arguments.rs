//! Flags that describe the API servers to several components.

use std::path::PathBuf;

use clap::Args;

use crate::ReplicaService;

/// The location of the version record (ADR 14).
#[derive(Debug, Clone, Args)]
pub struct VersionRecordArguments {
    /// File with the version record: the highest Kubernetes version that all API servers have run
    #[arg(
        long,
        env = "PILOTHOUSE_VERSION_RECORD",
        value_name = "FILE",
        conflicts_with = "version_record_config_map"
    )]
    pub version_record: Option<PathBuf>,
    /// ConfigMap in the management cluster with the version record. Alternative to --version-record
    #[arg(long, env = "PILOTHOUSE_VERSION_RECORD_CONFIG_MAP", value_name = "NAME")]
    pub version_record_config_map: Option<String>,
}

/// The addresses of the individual API servers.
#[derive(Debug, Clone, Args)]
pub struct ApiServerReplicaArguments {
    /// URL of one API server replica (repeatable). Their versions are checked against the version
    /// skew policy, and a controller connects to the ready ones [default: --api-server, or only this
    /// API server]
    #[arg(
        long = "serving-api-server",
        env = "PILOTHOUSE_SERVING_API_SERVER",
        value_name = "URL",
        value_delimiter = ','
    )]
    pub serving_api_servers: Vec<String>,
    /// Headless Service and port of the API servers: the ready ones for an API server, and all of
    /// them for a controller. Alternative to --serving-api-server
    #[arg(
        long,
        env = "PILOTHOUSE_API_SERVER_REPLICAS",
        value_name = "HOST:PORT",
        conflicts_with = "serving_api_servers"
    )]
    pub api_server_replicas: Option<ReplicaService>,
}
