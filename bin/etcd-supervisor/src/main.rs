//! The supervisor of an etcd member. The flags are in `args` and the logic is in `etcd-driver`.
// The nested futures of the driver exceed the default depth when rustc computes their layout.
#![recursion_limit = "256"]

mod args;

use std::process::ExitCode;

fn main() -> ExitCode {
    supervisor_runtime::supervisor_main_with::<args::EtcdArguments, args::EtcdCommand>()
}
