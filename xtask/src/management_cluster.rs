//! `cargo xtask management-cluster`: builds what the test nodes need, then runs the tool in
//! tests/support/management-cluster.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::cargo_metadata::Workspace;
use crate::components::{self, DEFAULT_KUBERNETES, Release, Tools};
use crate::requirements::{self, Need};
use crate::{checkout, images, products, program};

#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Arguments {
    /// Kubernetes version of a new cluster and its nodes: 1.35 to 1.38.
    #[arg(long, default_value = DEFAULT_KUBERNETES, value_name = "VERSION")]
    kubernetes: String,
    /// The subcommand and its flags.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    words: Vec<OsString>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let release = Release::pinned(&arguments.kubernetes)?;
    let starts = starts_cluster(&arguments.words);
    let enforces_policies = starts && arguments.words.iter().any(|word| word == "--enforce-policies");
    let workspace = Workspace::read()?;

    // Managing the demo's cluster must not start the static build, which the demo avoids.
    let tool = if let Some(tool) = newest_tool(&workspace).filter(|_| !starts) {
        tool
    } else {
        if starts {
            requirements::ensure(&[Need::Root, Need::Nodes])?;
        }
        if enforces_policies {
            requirements::ensure(&[Need::Policies])?;
        }
        program::run(products::static_build(&workspace).arg("--quiet"))?;
        products::static_directory(&workspace).join(products::MANAGEMENT_CLUSTER)
    };

    let mut command = program::in_current_directory(tool);
    if starts {
        command.env("PILOTHOUSE_COMPONENTS", components::ensure(&release)?);
        command.env("PILOTHOUSE_NODE_TOOLS", components::ensure_node(&release)?);
    }
    if enforces_policies {
        command.env("PILOTHOUSE_POLICY_TOOLS", components::ensure_tools(Tools::Policies)?);
    }

    Err(program::exec(command.args(&arguments.words)))
}

/// The tool that `up` or the demo built last.
fn newest_tool(workspace: &Workspace) -> Option<PathBuf> {
    let directories = [products::static_directory(workspace), products::demo_directory(workspace)];
    let tools = directories.into_iter().map(|directory| directory.join(products::MANAGEMENT_CLUSTER));
    let dated = tools.filter_map(|tool| Some((tool.metadata().ok()?.modified().ok()?, tool)));
    dated.max().map(|(_modified, tool)| tool)
}

/// Builds the node binaries and Helm, and tells `command` where they and the images are.
pub(crate) fn use_nodes(command: &mut Command) -> Result<()> {
    command.env("PILOTHOUSE_NODE_TOOLS", components::ensure_tools(Tools::Node)?);
    command.env("PILOTHOUSE_IMAGES", images::default_output(&Workspace::read()?));
    command.env("PILOTHOUSE_IMAGE_CACHE", checkout::cache_directory()?.join("images"));
    use_helm(command)
}

/// Builds kubeadm and agnhost, and tells `command` where they are.
pub(crate) fn use_workers(command: &mut Command) -> Result<()> {
    command.env("PILOTHOUSE_WORKER_TOOLS", components::ensure_tools(Tools::Workers)?);
    Ok(())
}

/// Like [`use_workers`], and also builds upstream's end-to-end tests.
pub(crate) fn use_upstream_tests(command: &mut Command) -> Result<()> {
    command.env("PILOTHOUSE_WORKER_TOOLS", components::ensure_tools(Tools::Conformance)?);
    Ok(())
}

/// Builds Helm 4, and tells `command` where it is.
pub(crate) fn use_helm(command: &mut Command) -> Result<()> {
    command.env("PILOTHOUSE_HELM", components::ensure_helm(4)?);
    Ok(())
}

fn starts_cluster(words: &[OsString]) -> bool {
    words.first().is_some_and(|word| word == "up")
        && !words.iter().any(|word| word == "--help" || word == "-h")
}

/// Like [`use_workers`], and adds Cluster API's managers and their manifests.
pub(crate) fn use_cluster_api(command: &mut Command) -> Result<()> {
    command.env("PILOTHOUSE_CLUSTER_API", components::ensure_tools(Tools::ClusterApi)?);
    let source =
        components::module_directory(&components::pins().join("cluster-api"), "sigs.k8s.io/cluster-api")?;
    command.env("PILOTHOUSE_CLUSTER_API_SOURCE", source);
    use_workers(command)
}

/// Builds Flux's controllers, and tells `command` where they and their sources are. The sources hold the CRDs.
pub(crate) fn use_flux(command: &mut Command) -> Result<()> {
    command.env("PILOTHOUSE_FLUX", components::ensure_tools(Tools::Flux)?);
    let source = |module: &str| components::module_directory(&components::pins().join("flux"), module);
    let sources =
        [source("github.com/fluxcd/source-controller")?, source("github.com/fluxcd/helm-controller")?];
    command.env("PILOTHOUSE_FLUX_SOURCES", std::env::join_paths(sources)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_up_builds_the_upstream_binaries() {
        let words = |line: &[&str]| line.iter().map(OsString::from).collect::<Vec<_>>();
        assert!(starts_cluster(&words(&["up", "--nodes", "2"])));
        assert!(!starts_cluster(&words(&["up", "--help"])));
        assert!(!starts_cluster(&words(&["down"])));
        assert!(!starts_cluster(&words(&[])));
    }
}
