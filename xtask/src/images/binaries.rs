//! Copies static binaries into the build context of images/Dockerfile.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use anyhow::{Context, Result};

use super::static_binary;
use crate::architecture::Architecture;
use crate::cargo_metadata::{Package, Workspace};

/// Checks each binary in `directory` and adds it to `context`. Returns each package with the size
/// of its binary in bytes.
pub(super) fn prepare_context<'a>(
    workspace: &'a Workspace,
    directory: &Path,
    architecture: Architecture,
    context: &Path,
) -> Result<Vec<(&'a Package, u64)>> {
    let prepare = |package: &'a Package| {
        let binary = directory.join(&package.name);
        let bytes = fs::read(&binary).with_context(|| format!("cannot read {}", binary.display()))?;
        static_binary::check(&bytes, architecture)
            .with_context(|| format!("cannot put {} into an image", binary.display()))?;
        add_to_context(&binary, &package.name, architecture, context)?;
        Ok((package, bytes.len() as u64))
    };
    workspace.products().map(prepare).collect()
}

/// Creates the image's root filesystem: the binary, and a link to it named `entrypoint`.
pub(super) fn add_to_context(
    binary: &Path,
    name: &str,
    architecture: Architecture,
    context: &Path,
) -> Result<()> {
    let root = context.join("linux").join(architecture.name()).join(name);
    // The rename keeps a concurrent build from seeing a partial file.
    let partial = context.join(format!(".{name}.{}", std::process::id()));
    let link = root.join("entrypoint");
    fs::create_dir_all(&root)
        .and_then(|()| fs::copy(binary, &partial))
        .and_then(|_| fs::set_permissions(&partial, fs::Permissions::from_mode(0o755)))
        .and_then(|()| fs::rename(&partial, root.join(name)))
        .and_then(|()| if link.is_symlink() { Ok(()) } else { symlink(name, &link) })
        .with_context(|| format!("cannot copy {} to {}", binary.display(), root.display()))
}
