//! Installs Argo CD, its manifests and Redis.

use std::process::Command;

use anyhow::Result;

use crate::{conda, program};

const VERSION: &str = "3.4.3";

/// Installs them into the caches if needed, and tells `command` where they are.
pub(super) fn provide(command: &mut Command) -> Result<()> {
    // The binary of the command line also contains the servers.
    command.env("PILOTHOUSE_ARGO_CD", conda::ensure(&format!("argocd-cli={VERSION}"), "argocd")?);
    command.env("PILOTHOUSE_REDIS", conda::ensure("redis-server=8.6.2", "redis-server")?);
    let module = format!("github.com/argoproj/argo-cd/v3@v{VERSION}");
    program::run(program::program("go").args(["mod", "download", &module]))?;
    let modules = program::output(program::program("go").args(["env", "GOMODCACHE"]))?;
    command.env("PILOTHOUSE_ARGO_CD_MANIFESTS", format!("{}/{module}/manifests", modules.trim()));
    Ok(())
}
