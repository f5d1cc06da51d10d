//! The supervisor of an etcd member. The flags are in `args` and the logic is in `etcd-driver`.

mod args;

use std::process::ExitCode;

fn main() -> ExitCode {
    supervisor_runtime::supervisor_main_with::<args::EtcdArguments, args::EtcdCommand>()
}
