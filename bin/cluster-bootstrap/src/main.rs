//! The service that reconciles objects inside a hosted cluster. The logic is in
//! `kubernetes_bootstrap`.

mod args;

use std::process::ExitCode;

use base_names::Component;
use kubernetes_bootstrap::ClusterBootstrap;
use supervisor_runtime::service_main;

const ABOUT: &str = "Reconciles the RBAC objects, endpoints and add-ons that a hosted cluster needs, and re-encrypts its Secrets after a key rotation";

fn main() -> ExitCode {
    service_main::<ClusterBootstrap, args::Command>(Component::ClusterBootstrap, ABOUT)
}
