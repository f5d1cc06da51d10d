//! The cargo commands that build the Pilothouse binaries.
//!
//! Development needs two builds. The debug build serves `cargo xtask up`, the demo, and the unit,
//! smoke and chart suites. The static build serves the images and the local and hosted suites.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context as _, Result};

use crate::architecture::Architecture;
use crate::cargo_metadata::{Package, Workspace};
use crate::{checkout, program};

/// The only binary that is no part of a control plane.
pub(crate) const CLI: &str = "pilothouse";
/// The tool that starts test nodes. It runs inside the nodes too, so it has to be static.
pub(crate) const MANAGEMENT_CLUSTER: &str = "management-cluster";
/// The cargo profile of the static build that tests use: optimized, but without LTO.
pub(crate) const TEST_PROFILE: &str = "ci";

/// The packages whose binaries run in a control plane's Pods.
fn in_pods(workspace: &Workspace) -> impl Iterator<Item = &Package> {
    workspace.products().filter(|package| package.name != CLI)
}

/// Builds all binaries into [`debug_directory`], with the same features as `cargo test`.
pub(crate) fn debug_build(workspace: &Workspace) -> Command {
    let mut command = program::cargo();
    // Selecting the examples enables the features of dev-dependencies, so that `cargo test` does not
    // compile everything a second time. Each example requires a feature, so none is built.
    command.args(["build", "--workspace", "--examples"]);
    command.args(workspace.products().flat_map(|package| ["--bin", &package.name]));
    command
}

pub(crate) fn debug_directory(workspace: &Workspace) -> PathBuf {
    workspace.target_directory.join("debug")
}

/// The `pilothouse` command of [`debug_build`].
pub(crate) fn debug_command(workspace: &Workspace) -> PathBuf {
    debug_directory(workspace).join(CLI)
}

/// Links the debug build and the management cluster tool statically, into [`demo_directory`].
///
/// Only the binaries' own crates are compiled again. With `strip` set, cargo keeps them apart from
/// the dynamic ones, and xtask/link-statically recognizes them.
pub(crate) fn link_for_demo(workspace: &Workspace) -> Result<()> {
    let names: Vec<_> =
        workspace.products().map(|package| package.name.as_str()).chain([MANAGEMENT_CLUSTER]).collect();
    let mut build = debug_build(workspace);
    build.args(["--bin", MANAGEMENT_CLUSTER]);
    build.env("RUSTC_WRAPPER", checkout::root().join("xtask/link-statically"));
    for name in &names {
        build.arg(format!("--config=profile.dev.package.{name}.strip='symbols'"));
    }
    program::run(&mut build)?;

    let directory = demo_directory(workspace);
    fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
    for name in names {
        let (source, target) = (debug_directory(workspace).join(name), directory.join(name));
        // A running binary cannot be overwritten, but it can be removed.
        let _absent = fs::remove_file(&target);
        fs::copy(source, &target).with_context(|| format!("cannot write {}", target.display()))?;
    }

    // This compiles nothing, and puts the dynamic binaries back.
    program::run(debug_build(workspace).arg("--quiet"))
}

pub(crate) fn demo_directory(workspace: &Workspace) -> PathBuf {
    workspace.target_directory.join("demo/bin")
}

/// Builds all binaries into `target/release`.
pub(crate) fn release_build(workspace: &Workspace) -> Command {
    cargo_build("release", workspace.products().map(|package| package.name.as_str()))
}

/// Builds the static binaries of a control plane.
///
/// Packages in one cargo command share the features of their dependencies. These binaries are
/// therefore built without the CLI. The test profile includes the CLI to save a second build.
pub(crate) fn image_build(workspace: &Workspace, profile: &str, architecture: Architecture) -> Command {
    cross_build(workspace, profile, architecture, in_pods(workspace).map(|package| package.name.as_str()))
}

/// Builds the static CLI into the same directory as [`image_build`].
pub(crate) fn cli_build(workspace: &Workspace, profile: &str, architecture: Architecture) -> Command {
    cross_build(workspace, profile, architecture, [CLI].into_iter())
}

/// The packages that a release builds in one cargo command with `package`.
pub(crate) fn built_with<'a>(
    workspace: &'a Workspace,
    package: &Package,
) -> impl Iterator<Item = &'a Package> {
    let is_cli = package.name == CLI;
    workspace.products().filter(move |other| (other.name == CLI) == is_cli)
}

fn cross_build<'a>(
    workspace: &Workspace,
    profile: &str,
    architecture: Architecture,
    packages: impl Iterator<Item = &'a str>,
) -> Command {
    if profile == TEST_PROFILE && architecture.target() == host_target() {
        return static_build(workspace);
    }

    let build = cargo_build(profile, packages);
    let mut build = link_statically(workspace, build, architecture.target());
    if architecture.target() != host_target() {
        let name = architecture.target().replace('-', "_").to_uppercase();
        build.env(format!("CARGO_TARGET_{name}_LINKER"), architecture.linker());
    }
    build
}

/// Builds all binaries and the management cluster tool into [`static_directory`].
pub(crate) fn static_build(workspace: &Workspace) -> Command {
    let packages = workspace.products().map(|package| package.name.as_str()).chain([MANAGEMENT_CLUSTER]);
    link_statically(workspace, cargo_build(TEST_PROFILE, packages), &host_target())
}

pub(crate) fn static_directory(workspace: &Workspace) -> PathBuf {
    workspace.target_directory.join(host_target()).join(TEST_PROFILE)
}

fn cargo_build<'a>(profile: &str, packages: impl Iterator<Item = &'a str>) -> Command {
    let mut command = program::cargo();
    command.args(["build", "--profile", profile, "--bins"]);
    command.args(packages.flat_map(|package| ["--package", package]));
    command
}

/// Always passes `--target`. Without it, cargo would also link procedural macros statically, which
/// fails.
fn link_statically(workspace: &Workspace, mut command: Command, target: &str) -> Command {
    command.args(["--target", target]);
    let flags = static_flags(&workspace.target_directory).join("\u{1f}");
    command.env_remove("RUSTFLAGS").env("CARGO_ENCODED_RUSTFLAGS", flags);
    command
}

/// Links statically and removes local paths, so that every checkout builds the same binaries.
/// Workspace sources already have relative paths. Dependencies and generated files do not.
fn static_flags(target_directory: &Path) -> Vec<String> {
    let remap = |path: &Path, name: &str| format!("--remap-path-prefix={}={name}", path.display());
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| env::var_os("HOME").map(|home| PathBuf::from(home).join(".cargo")));
    let mut flags = vec!["-Ctarget-feature=+crt-static".to_owned(), remap(target_directory, "target")];
    flags.extend(home.map(|home| remap(&home, "cargo")));
    flags
}

fn host_target() -> String {
    format!("{}-unknown-linux-gnu", env::consts::ARCH)
}
