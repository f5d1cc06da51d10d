//! The supervisor of kube-apiserver. The logic is in `kubernetes_supervisors::apiserver`.

use std::process::ExitCode;

use base_names::Component;
use kubernetes_supervisors::apiserver::Mode;
use supervisor_runtime::{NoExtraCommand, supervisor_main};

const ABOUT: &str =
    "Supervises kube-apiserver: waits for etcd, renews its certificates and drains it on shutdown";

fn main() -> ExitCode {
    supervisor_main::<Mode, NoExtraCommand>(Component::KubeApiserver, ABOUT)
}
