//! The supervisor of kube-scheduler. The logic is in `kubernetes-controllers`.

mod args;

use std::process::ExitCode;

fn main() -> ExitCode {
    supervisor_runtime::supervisor_main::<args::SchedulerArguments>()
}
