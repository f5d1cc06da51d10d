//! Installs the S3 server for the `backup` suite and the backup benchmark.

use std::process::Command;

use anyhow::Result;

/// MinIO is under the AGPL. It is only run in tests, and never linked or shipped.
const MINIO: &str = "minio-server=2025.01.20.14.49.07";

/// Installs MinIO into the cache if needed, and tells `command` where it is.
pub(crate) fn use_minio(command: &mut Command) -> Result<()> {
    command.env("PILOTHOUSE_MINIO", super::conda::ensure(MINIO, "minio")?);
    Ok(())
}
