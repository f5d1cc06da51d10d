//! The supervisor of an etcd member. The logic is in `etcd-driver`.
// The nested futures of the driver exceed the default depth when rustc computes their layout.
#![recursion_limit = "256"]

mod args;

use std::process::ExitCode;

use base_names::Component;

const ABOUT: &str =
    "Runs one etcd member. Bootstraps or joins the cluster, and protects the quorum during shutdown";

fn main() -> ExitCode {
    supervisor_runtime::supervisor_main::<etcd_driver::EtcdConfiguration, args::EtcdCommand>(
        Component::Etcd,
        ABOUT,
    )
}
