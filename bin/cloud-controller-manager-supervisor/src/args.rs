//! The flags of the cloud-controller-manager's supervisor. Flags for the cloud-controller-manager
//! itself follow `--`.

use base_names::Component;
use clap::Args;
use kubernetes_controllers::{Controller, ControllerConfiguration, Kind, LeaderElectedArguments};
use supervisor_lifecycle::Configuration;
use supervisor_runtime::{Context, Credentials, RuntimeError, SupervisedComponent};

/// Flags that are specific to the cloud-controller-manager.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Cloud controller manager")]
pub(crate) struct CloudControllerManagerArguments {
    #[command(flatten)]
    leader_elected: LeaderElectedArguments,
    /// Cluster name used for cloud resources
    #[arg(long, env = "PILOTHOUSE_CLUSTER_NAME", value_name = "NAME")]
    cluster_name: Option<String>,
}

impl SupervisedComponent for CloudControllerManagerArguments {
    const COMPONENT: Component = KIND.component();
    const ABOUT: &'static str = "Supervises a cloud-controller-manager: waits for the API server, renews its certificates and releases its leader Lease on exit";
    type Supervised = Controller;

    fn credentials(&self) -> Credentials {
        KIND.credentials()
    }

    fn policy(&self) -> Configuration {
        KIND.policy()
    }

    fn supervised(self, context: Context) -> Result<Controller, RuntimeError> {
        let common = self.leader_elected.configuration(KIND)?;
        let configuration = ControllerConfiguration { cluster_name: self.cluster_name, ..common };
        Controller::new(configuration, context)
    }
}

const KIND: Kind = Kind::CloudControllerManager;
