//! The flags of the konnectivity server's supervisor. Flags for the server itself follow `--`.

use std::net::IpAddr;

use base_names::Component;
use clap::Args;
use kubernetes_konnectivity::{CREDENTIALS, Konnectivity, KonnectivityConfiguration, policy};
use supervisor_lifecycle::Configuration;
use supervisor_runtime::{
    Context, Credentials, HibernationArguments, ReplicaService, RuntimeError, SupervisedComponent,
};

/// Flags that are specific to the konnectivity server.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Konnectivity")]
pub(crate) struct KonnectivityArguments {
    /// URL of the API server, or of a Service or load balancer for all replicas
    #[arg(long, env = "PILOTHOUSE_API_SERVER", value_name = "URL")]
    api_server: String,
    /// Address on which the server listens for API servers (port 8131), agents (8132) and metrics
    /// requests (8092)
    #[arg(long, env = "PILOTHOUSE_BIND_ADDRESS", default_value = "0.0.0.0", value_name = "IP")]
    bind_address: IpAddr,
    /// Number of konnectivity servers. Each agent connects to all of them
    #[arg(
        long,
        env = "PILOTHOUSE_REPLICAS",
        default_value_t = 1,
        value_name = "COUNT",
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    replicas: u32,
    /// Headless Service and health port of all konnectivity supervisors (repeatable). A shutdown is
    /// delayed until the agents have connected to another server
    #[arg(
        long,
        env = "PILOTHOUSE_KONNECTIVITY_SUPERVISORS",
        value_name = "HOST:PORT",
        value_delimiter = ','
    )]
    konnectivity_supervisors: Vec<ReplicaService>,
    #[command(flatten)]
    hibernation: HibernationArguments,
}

impl SupervisedComponent for KonnectivityArguments {
    const COMPONENT: Component = Component::Konnectivity;
    const ABOUT: &'static str = "Supervises the konnectivity server: renews its certificates, counts its agents and drains it on shutdown";
    type Supervised = Konnectivity;

    fn credentials(&self) -> Credentials {
        CREDENTIALS
    }

    fn policy(&self) -> Configuration {
        policy()
    }

    fn supervised(self, context: Context) -> Result<Konnectivity, RuntimeError> {
        let Self { api_server, bind_address, replicas, konnectivity_supervisors: supervisors, hibernation } =
            self;
        Konnectivity::new(
            KonnectivityConfiguration { api_server, bind_address, replicas, supervisors, hibernation },
            context,
        )
    }
}
