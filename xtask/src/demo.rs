//! `cargo xtask demo`: builds what a hosted cluster with workers runs, and starts one. It reuses the
//! builds of `cargo xtask up`, and keeps its binaries and images apart from those of the tests.

use anyhow::Result;

use crate::cargo_metadata::Workspace;
use crate::components::{self, DEFAULT_KUBERNETES, Release};
use crate::requirements::{self, Need};
use crate::steps::{self, Steps};
use crate::{checkout, images, products, program};

pub(crate) fn run() -> Result<()> {
    requirements::ensure(&[Need::Root, Need::Images, Need::Nodes, Need::Workers])?;
    requirements::ensure_go(&components::minimum_go(&Release::pinned(DEFAULT_KUBERNETES)?)?)?;
    let workspace = Workspace::read()?;
    let binaries = products::demo_directory(&workspace);
    let images = workspace.target_directory.join("demo/images");
    let mut steps = Steps::new(4);

    steps.start(steps::BUILD_ALL);
    let ((), control_plane) = steps::in_parallel(
        || program::run(&mut products::debug_build(&workspace)),
        components::ensure_demo_control_plane,
    )?;
    steps.start(steps::BUILD_IMAGES);
    products::link_for_demo(&workspace)?;
    images::of_binaries(&workspace, &binaries, &images)?;
    steps.start(steps::BUILD_NODES);
    let tools = components::ensure_demo_tools()?;

    steps.start(steps::START_DEMO);
    let mut command = program::program(binaries.join(products::MANAGEMENT_CLUSTER));
    command.args(["demo", "--chart"]).arg(checkout::root().join("charts/hosted-control-plane"));
    command.arg("--binaries").arg(&binaries).arg("--image-directory").arg(images);
    command.arg("--components").arg(control_plane).arg("--helm").arg(tools.join("helm-4"));
    command.arg("--node-tools").arg(&tools).arg("--worker-tools").arg(&tools);
    command.arg("--image-cache").arg(checkout::cache_directory()?.join("images"));
    Err(program::exec(&mut command))
}
