//! `cargo xtask release`: pushes the images and the chart to a registry, and writes the files of a
//! release.

mod archive;
mod arguments;
mod chart;
mod registry;
mod sbom;
mod upstream;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};

pub(crate) use self::archive::write as write_archive;
use self::archive::write_text;
pub(crate) use self::arguments::Arguments;
use crate::architecture::Architecture;
use crate::cargo_metadata::Workspace;
use crate::images::SourceCommit;
use crate::requirements::Need;
use crate::{images, requirements};

/// Builds everything before it pushes anything, and pushes the chart last. A failed release
/// therefore never leaves a chart whose images are missing.
pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    requirements::ensure(&[Need::Images])?;
    let helm = chart::helm()?;
    let workspace = Workspace::read()?;
    let version = &workspace.products().next().context("the workspace has no binaries")?.version;
    let commit = SourceCommit::of_checkout()?;
    let mut architectures = arguments.architecture.clone();
    if architectures.is_empty() {
        architectures.push(Architecture::host()?);
    }
    architectures.iter().try_for_each(|it| it.ensure_toolchain())?;
    let work = tempfile::tempdir_in(&workspace.target_directory)?;
    registry::check_push(arguments, workspace.products().map(|it| it.name.as_str()), work.path())?;
    registry::check_helm_login(&helm, arguments)?;
    if !arguments.skip_image_check {
        upstream::check(&helm, &architectures, work.path())?;
    }

    let output = empty_directory(workspace.target_directory.join("dist"))?;
    let mut archives = BTreeMap::<String, Vec<String>>::new();
    for &architecture in &architectures {
        let directory = work.path().join(architecture.name());
        let built = images::for_release(&arguments.registry, &arguments.profile, architecture, &directory)?;
        if arguments.check_sizes {
            images::check_sizes(&built)?;
        }
        for image in built {
            let source = format!("oci-archive:{}", directory.join(image.archive).display());
            archives.entry(image.name).or_default().push(source);
        }
        archive::write(&workspace, version, &arguments.profile, architecture, &commit, &output)?;
        let mut trees = BTreeMap::new();
        for package in workspace.products() {
            let name = format!("{}-{version}-linux-{}.cdx.json", package.name, architecture.name());
            write_text(
                &output.join(name),
                &format!("{:#}\n", sbom::of(&workspace, package, architecture, &commit, &mut trees)?),
            )?;
        }
    }

    let mut digests = BTreeMap::new();
    for (name, archives) in archives {
        let reference = format!("{}/{name}:{version}", arguments.registry);
        eprintln!("Pushing {reference}");
        digests.insert(name, images::push(&archives, &reference, arguments.plain_http, work.path())?);
    }
    let package = chart::package(&helm, arguments, version, &digests, &architectures, work.path(), &output)?;
    let chart_digest = chart::push(&helm, &package, arguments)?;
    digests.insert(chart::NAME.to_owned(), chart_digest);

    let references: Vec<_> =
        digests.iter().map(|(name, digest)| format!("{}/{name}@{digest}\n", arguments.registry)).collect();
    write_text(&output.join("digests.txt"), &references.concat())?;
    write_text(&output.join("SHA256SUMS"), &archive::checksums(&output)?)?;
    println!("Released Pilothouse {version}. The archives, SBOMs and checksums are in {}.", output.display());
    let flag = if arguments.plain_http { " --plain-http" } else { "" };
    println!("Install it with:\n\n  helm install demo oci://{}/{}{flag}", arguments.registry, chart::NAME);
    Ok(())
}

fn empty_directory(path: PathBuf) -> Result<PathBuf> {
    if path.exists() {
        fs::remove_dir_all(&path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
    Ok(path)
}
