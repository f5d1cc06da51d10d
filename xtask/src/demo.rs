//! `cargo xtask demo`: builds everything that a hosted cluster with workers needs, and starts one.

use anyhow::Result;

use crate::cargo_metadata::Workspace;
use crate::components::{self, DEFAULT_KUBERNETES, Release};
use crate::requirements::{self, Need};
use crate::{checkout, images, management_cluster, products, program};

pub(crate) fn run() -> Result<()> {
    requirements::ensure(&[Need::Root, Need::Protoc, Need::Images, Need::Nodes, Need::Workers])?;
    let workspace = Workspace::read()?;
    program::run(&mut products::static_build(&workspace))?;
    images::with_profile(products::TEST_PROFILE)?;
    let mut command = program::program(products::static_directory(&workspace).join("management-cluster"));
    command.args(["demo", "--chart"]).arg(checkout::root().join("charts/hosted-control-plane"));
    command.env("PILOTHOUSE_COMPONENTS", components::ensure(&Release::pinned(DEFAULT_KUBERNETES)?)?);
    management_cluster::use_nodes(&mut command)?;
    management_cluster::use_workers(&mut command)?;
    Err(program::exec(&mut command))
}
