//! `cargo xtask components`: builds upstream binaries from the Go modules that are pinned in
//! tests/support/upstream, and caches them outside the checkout.
//!
//! Each `ensure` function builds the missing binaries of a set and returns the set's directory.

mod build;
mod cache;
mod go_module;
mod origin;
mod quick;
mod recipe;
mod release;
mod set;

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
pub(crate) use build::module_directory;
pub(crate) use origin::Origin;
pub(crate) use release::{Release, pins};
pub(crate) use set::Tools;

use self::cache::Cache;
pub(crate) use self::release::DEFAULT_KUBERNETES;
use self::set::ComponentSet;
use crate::requirements;
use crate::stopwatch::Stopwatch;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Kubernetes version: 1.35 to 1.38, or the pinned patch version.
    #[arg(long, default_value = DEFAULT_KUBERNETES, value_name = "VERSION")]
    kubernetes: String,
    /// Build a set of test tools instead of the control plane components.
    #[arg(long, value_enum, value_name = "PURPOSE")]
    tools: Option<Tools>,
    /// Also copy the binaries into this directory.
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
}

/// Prints the directory that holds the binaries to stdout.
pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let release = Release::pinned(&arguments.kubernetes)?;
    let mut directory = match arguments.tools {
        Some(Tools::Node) => ensure_node(&release)?,
        Some(tools) => {
            ensure!(
                arguments.kubernetes == DEFAULT_KUBERNETES,
                "--kubernetes applies only to `--tools node`: remove it"
            );
            ensure_tools(tools)?
        }
        None => ensure(&release)?,
    };
    if let Some(output) = &arguments.output {
        cache::copy_out(&directory, output)?;
        directory = std::path::absolute(output)?;
    }
    println!("{}", directory.display());
    Ok(())
}

/// The binaries that `pilothouse up` needs. The default release has a quick build, which is skipped if
/// the full set is in the cache.
pub(crate) fn ensure_minimal(release: &Release) -> Result<PathBuf> {
    let full = ComponentSet::of_release(release)?;
    let directory = Cache::open()?.set_directory(&full);
    if cache::is_complete(&directory, &full.recipes) { Ok(directory) } else { build_set(&minimal(release)?) }
}

/// The oldest Go version for [`ensure_minimal`].
pub(crate) fn minimum_go(release: &Release) -> Result<String> {
    Ok(minimal(release)?.minimum_go)
}

fn minimal(release: &Release) -> Result<ComponentSet> {
    let is_default = release.kubernetes_version == Release::pinned(DEFAULT_KUBERNETES)?.kubernetes_version;
    if is_default { quick::minimal() } else { ComponentSet::minimal(release) }
}

/// The quick build of the control plane that the demo runs.
pub(crate) fn ensure_demo_control_plane() -> Result<PathBuf> {
    build_set(&quick::demo_control_plane()?)
}

/// The quick build of everything else that the demo runs.
pub(crate) fn ensure_demo_tools() -> Result<PathBuf> {
    build_set(&quick::demo_tools()?)
}

/// All control plane binaries of a release, including etcdctl and the fake cloud controller manager.
pub(crate) fn ensure(release: &Release) -> Result<PathBuf> {
    build_set(&ComponentSet::of_release(release)?)
}

/// All control plane binaries of each older release, oldest first.
pub(crate) fn ensure_older() -> Result<Vec<PathBuf>> {
    Release::older()?.iter().map(ensure).collect()
}

/// The binaries that `pilothouse up` needs for the previous Kubernetes release.
pub(crate) fn ensure_previous() -> Result<PathBuf> {
    ensure_minimal(&Release::older()?.pop().context("only one release is pinned")?)
}

/// The servers of the previous Kubernetes release with the default etcd: the start of an upgrade.
pub(crate) fn ensure_previous_servers() -> Result<PathBuf> {
    let before = Release::older()?.pop().context("only one release is pinned")?;
    let release = before.with_etcd_of(Release::pinned(DEFAULT_KUBERNETES)?);
    build_set(&ComponentSet::of_servers(&release)?)
}

/// The servers and kube-proxy of the release after the default: all that an upgrade of the chart replaces.
pub(crate) fn ensure_next() -> Result<PathBuf> {
    let release = Release::next()?;
    let mut set = ComponentSet::of_servers(&release)?;
    let node = ComponentSet::of_node(&release)?;
    set.recipes.extend(node.recipes.into_iter().filter(|recipe| recipe.name == "kube-proxy"));
    build_set(&set)
}

/// The etcd server of the oldest release.
pub(crate) fn ensure_older_etcd() -> Result<PathBuf> {
    build_set(&ComponentSet::of_etcd(Release::older()?.first().context("only one release is pinned")?)?)
}

/// The node binaries of a release.
pub(crate) fn ensure_node(release: &Release) -> Result<PathBuf> {
    build_set(&ComponentSet::of_node(release)?)
}

/// The node binaries of each older release, oldest first.
pub(crate) fn ensure_older_nodes() -> Result<Vec<PathBuf>> {
    Release::older()?.iter().map(ensure_node).collect()
}

/// A set of test tools.
pub(crate) fn ensure_tools(tools: Tools) -> Result<PathBuf> {
    build_set(&ComponentSet::of_tools(tools)?)
}

/// Builds Helm 3 or 4 without the other chart tools. Returns the path of the binary.
pub(crate) fn ensure_helm(major: u8) -> Result<PathBuf> {
    let name = format!("helm-{major}");
    let mut set = ComponentSet::of_tools(Tools::Chart)?;
    set.recipes.retain(|recipe| recipe.name == name);
    Ok(build_set(&set)?.join(name))
}

fn build_set(set: &ComponentSet) -> Result<PathBuf> {
    let ComponentSet { title: set_title, recipes, minimum_go, .. } = set;
    let cache = Cache::open()?;
    let directory = cache.set_directory(set);
    // Checked without the lock, so that a cached set does not wait for the build of another one.
    if cache::is_complete(&directory, recipes) {
        return Ok(directory);
    }

    requirements::ensure_go(minimum_go)?;
    let _lock = cache.lock()?;

    let stopwatch = Stopwatch::start();
    let mut built = 0;
    for (index, recipe) in recipes.iter().enumerate() {
        let place = cache.binary(recipe);
        let title = format!("[{}/{}] {} {}", index + 1, recipes.len(), recipe.name, recipe.version);
        if place.exists() {
            eprintln!("{title}: already built");
        } else {
            build::build(recipe, &place, &title)?;
            built += 1;
        }
    }

    cache::link_set(&directory, recipes)?;
    eprintln!("{set_title}: built {built} binaries in {stopwatch}");
    Ok(directory)
}
