//! The service that backs up etcd, and the init container that restores it. The logic is in
//! `backup-service` and `backup-restore`.

mod args;

use std::process::ExitCode;

fn main() -> ExitCode {
    supervisor_runtime::service_main_with::<args::BackupArguments, args::Command>()
}
