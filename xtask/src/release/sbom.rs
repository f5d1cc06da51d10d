//! Builds the software bill of materials (SBOM) of one static binary, in the `CycloneDX` format.
//!
//! The list comes from `cargo tree`, which resolves features like the build does. `cargo metadata`
//! would also report crates that only tests or other binaries use.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::architecture::Architecture;
use crate::cargo_metadata::{Package, Workspace};
use crate::images::SourceCommit;
use crate::{products, program};

/// Lists the crates in the binary, the Rust standard library and the C library.
///
/// `outputs` caches `cargo tree` by its command line, because one run takes more than 10 s.
pub(super) fn of(
    workspace: &Workspace,
    package: &Package,
    architecture: Architecture,
    commit: &SourceCommit,
    outputs: &mut BTreeMap<String, String>,
) -> Result<Value> {
    let mut tree = program::cargo();
    tree.args(["tree", "--target", architecture.target()]);
    // Binaries that are built together share features, which can add dependencies.
    tree.args(products::built_with(workspace, package).flat_map(|other| ["--package", &other.name]));
    tree.args(["--edges=normal,no-proc-macro", "--prefix=none", "--no-dedupe", "--format={p}|{l}"]);
    let trees = match outputs.entry(program::line(&tree)) {
        Entry::Occupied(cached) => cached.into_mut(),
        Entry::Vacant(slot) => slot.insert(program::output(&mut tree)?),
    };
    let own = trees.split("\n\n").find(|tree| tree.starts_with(&format!("{} v", package.name)));
    let mut components = crates(own.with_context(|| format!("`cargo tree` did not list {}", package.name))?);

    let rustc = program::output(program::program("rustc").arg("--version"))?;
    let rust = rustc.split(' ').nth(1).with_context(|| format!("rustc printed no version: {rustc}"))?;
    components.push(library("generic", "rust-std", rust, "MIT OR Apache-2.0"));
    components.push(library("generic", "glibc", &architecture.glibc_version()?, "LGPL-2.1-or-later"));
    Ok(json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {
            "timestamp": commit.created(),
            "component": {
                "type": "application",
                "name": package.name,
                "version": package.version,
                "licenses": [{"expression": "Apache-2.0"}],
                "properties": [{"name": "pilothouse:revision", "value": commit.revision}],
            },
        },
        "components": components,
    }))
}

/// Parses lines such as `serde v1.0.1|MIT`. The workspace's own crates have a path after the
/// version and are left out.
fn crates(tree: &str) -> Vec<Value> {
    let parse = |line: &str| {
        let (package, license) = line.split_once('|')?;
        let (name, version) = package.split_once(" v").filter(|(_, version)| !version.contains(' '))?;
        // Older crates separate alternatives with a slash, which SPDX does not allow.
        let license = license.split('/').map(str::trim).collect::<Vec<_>>().join(" OR ");
        Some(library("cargo", name, version, &license))
    };
    tree.lines().collect::<BTreeSet<_>>().into_iter().filter_map(parse).collect()
}

fn library(ecosystem: &str, name: &str, version: &str, license: &str) -> Value {
    json!({
        "type": "library",
        "name": name,
        "version": version,
        "purl": format!("pkg:{ecosystem}/{name}@{}", version.replace('+', "%2B")),
        "licenses": [{"expression": license}],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_dependency_is_listed_once_and_own_crates_are_not() {
        let tree = "base-fs v0.1.0 (/checkout/crates/base/fs)|Apache-2.0\n\
                    zstd-sys v2.0.1+zstd.1.5|MIT/Apache-2.0\nzstd-sys v2.0.1+zstd.1.5|MIT/Apache-2.0\n";
        let [only] = crates(tree).try_into().unwrap();
        assert_eq!(only["purl"], "pkg:cargo/zstd-sys@2.0.1%2Bzstd.1.5");
        assert_eq!(only["licenses"][0]["expression"], "MIT OR Apache-2.0");
    }
}
