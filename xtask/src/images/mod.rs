//! `cargo xtask images`: builds one OCI archive for each binary.

mod binaries;
mod builder;
mod source_commit;
mod static_binary;

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use builder::{Builder, ImageSpec};
use serde::Serialize;
pub(crate) use source_commit::SourceCommit;

use crate::architecture::Architecture;
use crate::cargo_metadata::{Package, Workspace};
use crate::requirements::{self, Need};
use crate::{products, program};

/// The documented maximum size of a component's uncompressed image, in bytes.
const MAX_IMAGE_BYTES: u64 = 20_000_000;
/// The default of the chart's `images.pilothouse`. Nobody else can publish images under this name.
pub(crate) const DEFAULT_REPOSITORY: &str = "localhost/pilothouse";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Directory for the archives [default: target/images].
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Registry and path of the images, which are named PREFIX/NAME:TAG.
    #[arg(long, default_value = DEFAULT_REPOSITORY, value_name = "PREFIX")]
    repository: String,
    /// Image tag [default: the version of Pilothouse].
    #[arg(long, value_name = "TAG")]
    tag: Option<String>,
    /// Cargo profile: `release`, or `ci`, which builds much faster and is larger.
    #[arg(long, default_value = "release", value_name = "NAME")]
    profile: String,
    /// Target architecture. Another architecture needs a cross compiler [default: this machine's].
    #[arg(long, value_enum, value_name = "NAME")]
    architecture: Option<Architecture>,
}

/// The prefix of a builder's storage directory. The process ID follows.
const STORAGE: &str = "storage-";

/// An entry of `images.json` in the output directory.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Image {
    pub(crate) name: String,
    reference: String,
    digest: String,
    /// Relative to the output directory.
    pub(crate) archive: PathBuf,
    #[serde(rename = "bytes")]
    size: u64,
    archive_bytes: u64,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let (_, output) = build_all(arguments)?;
    println!("{}", output.display());
    Ok(())
}

/// Builds the images of one architecture into `output`, named for `registry`.
pub(crate) fn for_release(
    registry: &str,
    profile: &str,
    architecture: Architecture,
    output: &Path,
) -> Result<Vec<Image>> {
    let arguments = Arguments {
        output: Some(output.to_owned()),
        repository: registry.to_owned(),
        tag: None,
        profile: profile.to_owned(),
        architecture: Some(architecture),
    };
    Ok(build_all(&arguments)?.0)
}

/// Pushes one image per architecture, such as `oci-archive:FILE`, as an index. Returns its digest.
pub(crate) fn push(sources: &[String], reference: &str, plain_http: bool, work: &Path) -> Result<String> {
    Builder::open(work.join("storage"))?.push_index(sources, reference, plain_http)
}

/// Returns the image index of `reference`, or `None` if its registry answers that it has none.
pub(crate) fn published_index(reference: &str, work: &Path) -> Result<Option<serde_json::Value>> {
    Builder::open(work.join("storage"))?.published_index(reference)
}

/// Returns the images and the directory that holds them.
fn build_all(arguments: &Arguments) -> Result<(Vec<Image>, PathBuf)> {
    requirements::ensure(&[Need::Images])?;
    let architecture = arguments.architecture.map_or_else(Architecture::host, Ok)?;
    architecture.ensure_toolchain()?;
    let commit = SourceCommit::of_checkout()?;
    let workspace = Workspace::read()?;
    let output = match &arguments.output {
        Some(output) => std::path::absolute(output)?,
        None => default_output(&workspace),
    };
    program::run(&mut products::image_build(&workspace, &arguments.profile, architecture))?;
    program::run(&mut products::cli_build(&workspace, &arguments.profile, architecture))?;
    let directory = workspace.target_directory.join(architecture.target()).join(&arguments.profile);
    let binaries = binaries::prepare_context(&workspace, &directory, architecture, &output.join("context"))?;
    let images = build(arguments, architecture, &commit, &binaries, &output)?;
    let list = output.join("images.json");
    let file = File::create(&list).with_context(|| format!("cannot create {}", list.display()))?;
    serde_json::to_writer_pretty(file, &images)
        .with_context(|| format!("cannot write {}", list.display()))?;
    print!("{}", table(&images));
    Ok((images, output))
}

/// The default directory for the archives.
pub(crate) fn default_output(workspace: &Workspace) -> PathBuf {
    workspace.target_directory.join("images")
}

/// Builds the images with default settings, for tests and benchmarks.
pub(crate) fn with_profile(profile: &str) -> Result<()> {
    run(&default_arguments(profile))
}

/// Builds images with default names into `output`, from the static debug binaries in `directory`.
pub(crate) fn of_binaries(workspace: &Workspace, directory: &Path, output: &Path) -> Result<()> {
    let architecture = Architecture::host()?;
    let binaries = binaries::prepare_context(workspace, directory, architecture, &output.join("context"))?;
    build(&default_arguments("dev"), architecture, &SourceCommit::of_checkout()?, &binaries, output).map(drop)
}

fn default_arguments(profile: &str) -> Arguments {
    Arguments {
        output: None,
        repository: DEFAULT_REPOSITORY.to_owned(),
        tag: None,
        profile: profile.to_owned(),
        architecture: None,
    }
}

fn build(
    arguments: &Arguments,
    architecture: Architecture,
    commit: &SourceCommit,
    binaries: &[(&Package, u64)],
    output: &Path,
) -> Result<Vec<Image>> {
    // Remove the storage of killed runs. Each is as large as all images together.
    for left in test_leftovers::find_orphans(output, STORAGE) {
        let _best_effort = builder::remove(&left);
    }

    let builder = Builder::open(output.join(format!("{STORAGE}{}", std::process::id())))?;
    let mut images = Vec::new();
    for &(binary, size) in binaries {
        let tag = arguments.tag.as_ref().unwrap_or(&binary.version);
        let reference = format!("{}/{}:{tag}", arguments.repository, binary.name);
        let image = ImageSpec {
            name: &binary.name,
            description: binary.description.as_deref().unwrap_or_default(),
            architecture: architecture.name(),
            reference: &reference,
            version: &binary.version,
            commit,
        };

        let archive = output.join(format!("{}.tar", binary.name));
        let built = builder.build(&image, &output.join("context"), &archive)?;
        images.push(Image {
            name: binary.name.clone(),
            reference,
            digest: built.digest,
            archive: archive.strip_prefix(output).unwrap_or(&archive).to_owned(),
            size,
            archive_bytes: built.archive_size,
        });
    }
    Ok(images)
}

/// The size of an image is the size of its binary.
fn table(images: &[Image]) -> String {
    let megabytes = |bytes: u64| bytes as f64 / 1e6;
    let row = |image: &Image| {
        format!(
            "{:62} {:5.1} MB, {:4.1} MB as archive  {}\n",
            image.reference,
            megabytes(image.size),
            megabytes(image.archive_bytes),
            image.digest
        )
    };
    images.iter().map(row).collect()
}

/// Fails if an image exceeds the limit. The size depends on the C compiler, so only our own releases
/// are checked.
pub(crate) fn check_sizes(images: &[Image]) -> Result<()> {
    let too_large: Vec<_> = images
        .iter()
        .filter(|it| it.name != products::CLI && it.size > MAX_IMAGE_BYTES)
        .map(|it| it.name.as_str())
        .collect();
    if !too_large.is_empty() {
        bail!("images are too large: {} (limit {} MB)", too_large.join(", "), MAX_IMAGE_BYTES / 1_000_000);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(size: u64) -> Image {
        Image {
            name: "some".to_owned(),
            reference: "localhost/pilothouse/some:1".to_owned(),
            digest: "sha256:0".to_owned(),
            archive: "some.tar".into(),
            size,
            archive_bytes: size / 2,
        }
    }

    #[test]
    fn an_image_that_is_too_large_is_reported_by_name() {
        check_sizes(&[image(MAX_IMAGE_BYTES)]).unwrap();
        let error = check_sizes(&[image(1), image(MAX_IMAGE_BYTES + 1)]).unwrap_err().to_string();
        assert_eq!(error, "images are too large: some (limit 20 MB)");
    }
}
