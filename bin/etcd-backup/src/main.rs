//! The service that backs up etcd, and the init container that restores it. The logic is in
//! `backup::service` and `backup::restore`.

mod args;

use std::process::ExitCode;

use base_names::Component;

const ABOUT: &str = "Backs up etcd continuously to object storage, and downloads backups for a restore";

fn main() -> ExitCode {
    supervisor_runtime::service_main::<backup::service::Settings, args::Command>(Component::EtcdBackup, ABOUT)
}
