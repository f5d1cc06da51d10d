//! The service that reconciles objects inside a hosted cluster. The logic is in
//! `kubernetes-bootstrap`.

mod args;

use std::process::ExitCode;

fn main() -> ExitCode {
    supervisor_runtime::service_main::<args::ClusterBootstrapArguments>()
}
