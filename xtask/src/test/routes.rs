//! Installs the router and the Gateway API definitions for the tests of routes.

use std::process::Command;

use anyhow::Result;

use crate::program;

const TRAEFIK: &str = "traefik=3.7.1";
/// The version that this Traefik is built with.
const GATEWAY_API: &str = "sigs.k8s.io/gateway-api@v1.5.1";

/// Installs both into the caches if needed, and tells `command` where they are.
pub(crate) fn use_traefik(command: &mut Command) -> Result<()> {
    let traefik = crate::conda::ensure(TRAEFIK, "traefik")?;
    program::run(program::program("go").args(["mod", "download", GATEWAY_API]))?;
    let modules = program::output(program::program("go").args(["env", "GOMODCACHE"]))?;
    command.env("PILOTHOUSE_TRAEFIK", traefik);
    command.env("PILOTHOUSE_GATEWAY_API", format!("{}/{GATEWAY_API}", modules.trim()));
    Ok(())
}
