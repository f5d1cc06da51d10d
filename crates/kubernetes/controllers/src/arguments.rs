//! The flags that the supervisors of all leader-elected components share.

use std::net::IpAddr;
use std::time::Duration;

use clap::Args;
use supervisor_probes::api_servers::ServingApiServers;
use supervisor_runtime::{ApiServerReplicaArguments, HibernationArguments, RuntimeError};

use crate::{ControllerConfiguration, Kind};

/// Flags for the API servers' addresses and the component's listener.
#[derive(Debug, Clone, Args)]
pub struct LeaderElectedArguments {
    /// URL of the API server, or of a Service or load balancer for all replicas
    #[arg(long, env = "PILOTHOUSE_API_SERVER", value_name = "URL")]
    api_server: String,
    #[command(flatten)]
    replicas: ApiServerReplicaArguments,
    /// Health port of the API servers' supervisors: one for all, or one per --serving-api-server.
    /// They are asked if the hosted cluster's RBAC or flow control blocks this component's probes
    #[arg(
        long = "api-server-health-port",
        env = "PILOTHOUSE_API_SERVER_HEALTH_PORT",
        value_name = "PORT",
        value_delimiter = ','
    )]
    api_server_health_ports: Vec<u16>,
    /// Address on which the component serves health and metrics
    #[arg(long, env = "PILOTHOUSE_BIND_ADDRESS", default_value = "0.0.0.0", value_name = "IP")]
    bind_address: IpAddr,
    /// Port on which the component serves health and metrics [default: the upstream default]
    #[arg(long, env = "PILOTHOUSE_SECURE_PORT", value_name = "PORT")]
    secure_port: Option<u16>,
    /// Time the leader delays a shutdown or a restart for new keys, so that standby replicas go
    /// first and leadership moves only once
    #[arg(
        long,
        env = "PILOTHOUSE_LEADER_SHUTDOWN_DELAY",
        default_value = "0s",
        value_name = "DURATION",
        value_parser = humantime::parse_duration
    )]
    leader_shutdown_delay: Duration,
    #[command(flatten)]
    hibernation: HibernationArguments,
}

impl LeaderElectedArguments {
    /// Returns the common settings. Component-specific settings are empty.
    pub fn configuration(self, kind: Kind) -> Result<ControllerConfiguration, RuntimeError> {
        let serving_api_servers = match self.replicas.api_server_replicas {
            Some(replicas) => ServingApiServers::service(replicas, &self.api_server)?,
            None if self.replicas.serving_api_servers.is_empty() => {
                ServingApiServers::Listed(vec![self.api_server.clone()])
            }
            None => ServingApiServers::Listed(self.replicas.serving_api_servers),
        };
        Ok(ControllerConfiguration {
            kind,
            api_server: self.api_server,
            serving_api_servers,
            api_server_health_ports: self.api_server_health_ports,
            bind_address: self.bind_address,
            secure_port: self.secure_port.unwrap_or(kind.component().descriptor().ports[0].1),
            pod_subnets: Vec::new(),
            service_subnets: Vec::new(),
            cluster_name: None,
            leader_shutdown_delay: self.leader_shutdown_delay,
            hibernation: self.hibernation,
        })
    }
}
