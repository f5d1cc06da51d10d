//! The flags of kube-controller-manager's supervisor. Flags for kube-controller-manager itself
//! follow `--`.

use base_names::Component;
use clap::Args;
use kubernetes_controllers::{Controller, ControllerConfiguration, Kind, LeaderElectedArguments};
use supervisor_lifecycle::Configuration;
use supervisor_runtime::{Context, Credentials, RuntimeError, SupervisedComponent};

/// Flags that are specific to kube-controller-manager.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Controller manager")]
pub(crate) struct ControllerManagerArguments {
    #[command(flatten)]
    leader_elected: LeaderElectedArguments,
    /// CIDR from which nodes get their Pod CIDRs, one per IP family (repeatable) [default: none are
    /// allocated]
    #[arg(long = "pod-subnet", env = "PILOTHOUSE_POD_SUBNET", value_name = "CIDR", value_delimiter = ',')]
    pod_subnets: Vec<String>,
    /// CIDR for Service IPs, one per IP family (repeatable)
    #[arg(
        long = "service-subnet",
        env = "PILOTHOUSE_SERVICE_SUBNET",
        value_name = "CIDR",
        value_delimiter = ','
    )]
    service_subnets: Vec<String>,
    /// Cluster name used for cloud resources
    #[arg(long, env = "PILOTHOUSE_CLUSTER_NAME", value_name = "NAME")]
    cluster_name: Option<String>,
}

impl SupervisedComponent for ControllerManagerArguments {
    const COMPONENT: Component = KIND.component();
    const ABOUT: &'static str = "Supervises kube-controller-manager: waits for the API server, renews its certificates and releases its leader Lease on exit";
    type Supervised = Controller;

    fn credentials(&self) -> Credentials {
        KIND.credentials()
    }

    fn policy(&self) -> Configuration {
        KIND.policy()
    }

    fn supervised(self, context: Context) -> Result<Controller, RuntimeError> {
        let configuration = ControllerConfiguration {
            pod_subnets: self.pod_subnets,
            service_subnets: self.service_subnets,
            cluster_name: self.cluster_name,
            ..self.leader_elected.configuration(KIND)?
        };
        Controller::new(configuration, context)
    }
}

const KIND: Kind = Kind::ControllerManager;
