//! The flags of kube-scheduler's supervisor. Flags for kube-scheduler itself follow `--`.

use base_names::Component;
use clap::Args;
use kubernetes_controllers::{Controller, Kind, LeaderElectedArguments};
use supervisor_lifecycle::Configuration;
use supervisor_runtime::{Context, Credentials, RuntimeError, SupervisedComponent};

/// Flags that are specific to kube-scheduler.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Scheduler")]
pub(crate) struct SchedulerArguments {
    #[command(flatten)]
    leader_elected: LeaderElectedArguments,
}

impl SupervisedComponent for SchedulerArguments {
    const COMPONENT: Component = KIND.component();
    const ABOUT: &'static str = "Supervises kube-scheduler: waits for the API server, renews its certificates and releases its leader Lease on exit";
    type Supervised = Controller;

    fn credentials(&self) -> Credentials {
        KIND.credentials()
    }

    fn policy(&self) -> Configuration {
        KIND.policy()
    }

    fn supervised(self, context: Context) -> Result<Controller, RuntimeError> {
        Controller::new(self.leader_elected.configuration(KIND)?, context)
    }
}

const KIND: Kind = Kind::Scheduler;
