//! The supervisor of the konnectivity server. The logic is in `kubernetes_supervisors::konnectivity`.

use std::process::ExitCode;

use base_names::Component;
use kubernetes_supervisors::konnectivity::KonnectivityConfiguration;
use supervisor_runtime::{NoExtraCommand, supervisor_main};

const ABOUT: &str = "Supervises the konnectivity server: renews its certificates, counts its agents and drains it on shutdown";

fn main() -> ExitCode {
    supervisor_main::<KonnectivityConfiguration, NoExtraCommand>(Component::Konnectivity, ABOUT)
}
