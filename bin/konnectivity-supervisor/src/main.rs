//! The supervisor of the konnectivity server. The logic is in `kubernetes-konnectivity`.

mod args;

use std::process::ExitCode;

fn main() -> ExitCode {
    supervisor_runtime::supervisor_main::<args::KonnectivityArguments>()
}
