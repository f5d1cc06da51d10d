//! The supervisor of kube-scheduler. The logic is in `kubernetes_supervisors::controllers`.

use std::process::ExitCode;

use base_names::Component;
use kubernetes_supervisors::controllers::ControllerConfiguration;
use supervisor_runtime::{NoExtraCommand, supervisor_main};

const ABOUT: &str = "Supervises kube-scheduler: waits for the API server, renews its certificates and releases its leader Lease on exit";

fn main() -> ExitCode {
    supervisor_main::<ControllerConfiguration, NoExtraCommand>(Component::KubeScheduler, ABOUT)
}
