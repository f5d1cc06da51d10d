//! `cargo xtask release`: pushes the images and the chart to a registry, and writes the files of a
//! release.

mod archive;
mod chart;
mod sbom;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::architecture::Architecture;
use crate::cargo_metadata::Workspace;
use crate::images::{self, SourceCommit};
use crate::requirements::{self, Need};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Registry and path to push to, such as registry.example/team. Log in first, for example with
    /// `docker login`.
    #[arg(long, value_name = "HOST/PATH", value_parser = registry)]
    registry: String,
    /// Architectures, separated by commas. Another architecture needs a cross compiler [default:
    /// this machine's].
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAMES")]
    architecture: Vec<Architecture>,
    /// URL at which the files of this version can be read. Alerts link to the runbooks below it.
    #[arg(long, value_name = "URL")]
    source_url: Option<String>,
    /// Cargo profile: `release`, or `ci`, which builds much faster and is slightly larger.
    #[arg(long, env = "PILOTHOUSE_RELEASE_PROFILE", default_value = "release", value_name = "NAME")]
    profile: String,
}

/// Builds everything before it pushes anything, and pushes the chart last. A failed release
/// therefore never leaves a chart whose images are missing.
pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    requirements::ensure(&[Need::Protoc, Need::Images])?;
    let helm = chart::helm()?;
    let workspace = Workspace::read()?;
    let version = &workspace.products().next().context("the workspace has no binaries")?.version;
    let commit = SourceCommit::of_checkout()?;
    let mut architectures = arguments.architecture.clone();
    if architectures.is_empty() {
        architectures.push(Architecture::host()?);
    }
    let output = empty_directory(workspace.target_directory.join("dist"))?;
    let work = tempfile::tempdir_in(&workspace.target_directory)?;

    let mut archives = BTreeMap::<String, Vec<PathBuf>>::new();
    for architecture in architectures {
        let directory = work.path().join(architecture.name());
        for image in images::for_release(&arguments.registry, &arguments.profile, architecture, &directory)? {
            archives.entry(image.name).or_default().push(directory.join(image.archive));
        }
        archive::write(&workspace, version, &arguments.profile, architecture, &commit, &output)?;
        for package in workspace.products() {
            let name = format!("{}-{version}-linux-{}.cdx.json", package.name, architecture.name());
            write(
                &output.join(name),
                &format!("{:#}\n", sbom::of(&workspace, package, architecture, &commit)?),
            )?;
        }
    }

    let mut digests = BTreeMap::new();
    for (name, archives) in archives {
        let reference = format!("{}/{name}:{version}", arguments.registry);
        eprintln!("Pushing {reference}");
        digests.insert(name, images::push(&archives, &reference, work.path())?);
    }
    let package = chart::package(&helm, arguments, version, &digests, work.path(), &output)?;
    let chart_digest = chart::push(&helm, &package, &arguments.registry)?;
    digests.insert(chart::NAME.to_owned(), chart_digest);

    let references: Vec<_> =
        digests.iter().map(|(name, digest)| format!("{}/{name}@{digest}\n", arguments.registry)).collect();
    write(&output.join("digests.txt"), &references.concat())?;
    write(&output.join("SHA256SUMS"), &archive::checksums(&output)?)?;
    println!("Released Pilothouse {version}. The archives, SBOMs and checksums are in {}.", output.display());
    println!("Install it with:\n\n  helm install demo oci://{}/{}", arguments.registry, chart::NAME);
    Ok(())
}

/// Accepts `HOST` or `HOST/PATH`. Without a host, each tool would pick its own default registry.
fn registry(text: &str) -> Result<String> {
    ensure!(!text.contains("://"), "leave out the scheme, as in registry.example/team");
    let mut parts = text.split('/');
    let host = parts.next().unwrap_or_default();
    ensure!(host.contains(['.', ':']), "start with the registry's host name, as in registry.example/team");
    let is_allowed = |character: char| matches!(character, 'a'..='z' | '0'..='9' | '.' | '_' | '-');
    ensure!(
        parts.all(|part| !part.is_empty() && part.chars().all(is_allowed)),
        "the path may contain only lowercase letters, digits, '.', '_' and '-', and must not end with '/'"
    );
    Ok(text.to_owned())
}

fn empty_directory(path: PathBuf) -> Result<PathBuf> {
    if path.exists() {
        fs::remove_dir_all(&path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
    Ok(path)
}

#[expect(clippy::disallowed_methods, reason = "release files are not secret and can be built again")]
fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_needs_a_host_and_a_valid_path() {
        for valid in ["registry.example", "registry.example/team/a-b", "localhost:5000/team"] {
            assert_eq!(registry(valid).unwrap(), valid);
        }
        for invalid in ["", "team", "team/app", "oci://registry.example", "a.example/Team", "a.example/"] {
            assert!(registry(invalid).is_err(), "{invalid}");
        }
    }
}
