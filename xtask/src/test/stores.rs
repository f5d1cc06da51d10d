//! Installs the object stores for the backup tests and benchmarks.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use crate::{checkout, program};

/// MinIO is under the AGPL. It is only run in tests, and never linked or shipped.
const MINIO: &str = "minio-server=2025.01.20.14.49.07";
const SEAWEEDFS: &str = "seaweedfs=4.18";
/// Microsoft's emulator of Azure Storage. This version runs on Node.js 20.
const AZURITE: &str = "azurite@3.35.0";
const STORES: [&str; 3] = ["minio", "seaweedfs", "azurite"];
const SELECTION: &str = "PILOTHOUSE_TEST_STORE";

/// Installs MinIO into the cache if needed, and tells `command` where it is.
pub(crate) fn use_minio(command: &mut Command) -> Result<()> {
    command.env("PILOTHOUSE_MINIO", crate::conda::ensure(MINIO, "minio")?);
    Ok(())
}

/// The store that the environment selects, or else MinIO. A long run has all stores.
pub(super) fn selected(is_long: bool) -> Vec<String> {
    match std::env::var(SELECTION) {
        Ok(store) => vec![store],
        Err(_) if is_long => STORES.map(str::to_owned).into(),
        Err(_) => vec![STORES[0].to_owned()],
    }
}

/// Installs `store` into the cache if needed, and makes the tests of `command` use it.
pub(super) fn select(command: &mut Command, store: &str) -> Result<()> {
    match store {
        "minio" => use_minio(command)?,
        "seaweedfs" => _ = command.env("PILOTHOUSE_SEAWEEDFS", crate::conda::ensure(SEAWEEDFS, "weed")?),
        "azurite" => _ = command.env("PILOTHOUSE_AZURITE", ensure_azurite()?),
        _ => bail!("{SELECTION} must be one of {}", STORES.join(", ")),
    }
    command.env(SELECTION, store);
    Ok(())
}

fn ensure_azurite() -> Result<PathBuf> {
    let prefix = checkout::cache_directory()?.join(AZURITE.replace('@', "-"));
    let path = prefix.join("node_modules/.bin/azurite-blob");
    if !path.exists() {
        let mut install = program::program("npm");
        install.args(["install", "--ignore-scripts", "--no-audit", "--no-fund", AZURITE, "--prefix"]);
        program::run(install.arg(&prefix)).with_context(|| format!("npm is needed to install {AZURITE}"))?;
    }
    Ok(path)
}
