//! The supervisor of any cloud-controller-manager. The logic is in `kubernetes-controllers`.

mod args;

use std::process::ExitCode;

fn main() -> ExitCode {
    supervisor_runtime::supervisor_main::<args::CloudControllerManagerArguments>()
}
