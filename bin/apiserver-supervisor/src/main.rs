//! The supervisor of kube-apiserver. The logic is in `kubernetes-apiserver`.

mod args;

use std::process::ExitCode;

fn main() -> ExitCode {
    supervisor_runtime::supervisor_main::<args::ApiserverArguments>()
}
