//! Runs programs as the unprivileged user `nobody`. Needs root.

use std::os::unix::fs::chown;
use std::path::Path;

use base_names::Component;
use base_process::Spawn;
use tempfile::TempDir;

use crate::environment::{binary, component};

/// The uid and gid of `nobody`.
const ID: u32 = 65534;

/// The user `nobody`.
#[derive(Debug)]
pub struct Nobody {
    binaries: TempDir,
}

impl Nobody {
    /// Copies the binaries, because checkouts and caches are often in a private home directory.
    #[must_use]
    pub(crate) fn with_binaries() -> Self {
        let binaries = TempDir::with_prefix("pilothouse-test-").expect("a temporary directory");
        let own = Component::ALL.into_iter().filter(|component| *component != Component::Node);
        let own = own.map(|component| binary(component.supervisor())).chain([binary("pilothouse")]);
        let upstream = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"].map(component);
        for program in own.chain(upstream) {
            let name = program.file_name().expect("a file");
            std::fs::copy(&program, binaries.path().join(name)).expect("copying a binary");
        }
        Self { binaries }
    }

    /// The directory with the copied binaries.
    pub(crate) fn binaries(&self) -> &Path {
        self.binaries.path()
    }

    /// Makes `nobody` the owner of a directory.
    pub fn owns(directory: &Path) {
        chown(directory, Some(ID), Some(ID)).expect("chown needs root");
    }

    /// A command that runs `program` as `nobody`. It sets the parent-death signal again, because
    /// the kernel clears it when the uid changes.
    #[must_use]
    pub fn runs(program: &Path) -> Spawn {
        Spawn::new("/usr/bin/setpriv")
            .arguments([format!("--reuid={ID}"), format!("--regid={ID}")])
            .arguments(["--clear-groups", "--no-new-privs", "--pdeathsig=TERM"])
            .arguments([program])
    }
}
