//! The steps of `cargo xtask test`, quick answers first. Each works alone as well: what it needs from an
//! earlier one (components, binaries) is made by cargo or the cache if it is not there.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, io, thread};

use anyhow::{Context, Result};

use super::{ahead, licences};
use crate::cargo_metadata::{Package, Workspace};
use crate::components::{self, DEFAULT_KUBERNETES, Release, Tools};
use crate::{chart, images, machine, management_cluster, products, program, scratch, tidy};

/// What is the same for all steps of a run.
pub(super) struct Run<'a> {
    pub(super) release: Release,
    /// Where tests put their temporary files.
    pub(super) scratch: &'a Path,
}

#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) purpose: &'static str,
    pub(super) run: fn(&Run<'_>) -> Result<()>,
}

/// Steps that run only when they are asked for: one is for a run of its own, the other takes too long for every run (decision 21).
pub(super) const ON_REQUEST: [&str; 2] = [CACHES, FAULTS_ON_NODES];
const CACHES: &str = "caches";
pub(super) const FAULTS_ON_NODES: &str = "hosted-faults";

// Those for which something is compiled ahead.
pub(super) const COMPONENTS: &str = "components";
pub(super) const CHART: &str = "chart";
pub(super) const LINT: &str = "lint";
pub(super) const ON_NODES: &str = "hosted";

/// Steps with networks, mounts and nodes of their own.
pub(super) const AS_ROOT: [&str; 3] = ["robustness", ON_NODES, FAULTS_ON_NODES];

pub(super) const STEPS: [Step; 14] = [
    Step { name: CACHES, purpose: "compiles all that a whole run needs, and runs no test", run: caches },
    Step { name: "format", purpose: "rustfmt changes nothing", run: |_| format() },
    Step { name: "tidy", purpose: "the rules of this repository", run: |_| tidy::run() },
    Step { name: "licences", purpose: "deny.toml: licences, bans, sources", run: |_| licences::check() },
    Step { name: "unit", purpose: "the tests of every crate", run: unit },
    Step {
        name: COMPONENTS,
        purpose: "upstream's binaries",
        run: |run| components::ensure(&run.release).map(drop),
    },
    Step {
        name: "binaries",
        purpose: "our own, static as they are in images, for all that follows",
        run: |_| binaries(),
    },
    Step {
        name: "images",
        purpose: "an image of each that runs in Pods",
        run: |_| images::with_profile(products::TESTED),
    },
    Step {
        name: CHART,
        purpose: "the charts without a cluster, and whether they say what the binaries understand",
        run: chart,
    },
    Step {
        name: "end-to-end",
        purpose: "upstream's binaries, single crates with them, and all together",
        run: end_to_end,
    },
    Step { name: LINT, purpose: "clippy has nothing to say", run: |_| lint() },
    Step {
        name: "robustness",
        purpose: "seeded faults at random moments under load, on one machine",
        run: robustness,
    },
    Step {
        name: ON_NODES,
        purpose: "the chart and the images on three real nodes, and an upgrade from the minor version before",
        run: hosted,
    },
    Step {
        name: FAULTS_ON_NODES,
        purpose: "dying Pods, volumes and nodes under load, upgrades, enforced policies, and tenants beside each other",
        run: hosted_faults,
    },
];

/// For a machine on which compiling and testing do not fit into the time of one job.
fn caches(run: &Run<'_>) -> Result<()> {
    licences::installed_or_built()?;
    program::run(cargo_test(run).arg("--no-run"))?;
    binaries()?;
    ahead::work_for(&STEPS).try_for_each(|(_, work)| work(&run.release))
}

fn format() -> Result<()> {
    program::run(program::cargo().args(["fmt", "--all", "--check"]))
}

/// In a directory of its own: cargo lets nobody else compile in the same one, and tests do while this goes on.
pub(super) fn lint() -> Result<()> {
    let mut command = program::cargo();
    command.args(["clippy", "--workspace", "--all-targets", "--target-dir"]);
    command.arg(Workspace::read()?.target_directory.join("lint"));
    program::run(command.args(["--", "-D", "warnings"]))
}

/// All tests but those that need the real binaries; one build for this step and the two that do.
fn unit(run: &Run<'_>) -> Result<()> {
    program::run(cargo_test(run).args(["--lib", "--bins"]))?;
    let mut command = cargo_test(run);
    let workspace = Workspace::read()?;
    command.args(workspace.tests(|package| ![END_TO_END, HOSTED].contains(&package.name.as_str())));
    program::run(&mut command)
}

/// Everything that the tests start: the very files that become images, and for clocks that are wrong those of the unit tests.
fn binaries() -> Result<()> {
    let workspace = Workspace::read()?;
    program::run(&mut products::static_all(&workspace, products::TESTED))?;
    program::run(&mut products::preloadable(&workspace))
}

/// First what needs no binaries; then what our binaries say to the chart, and an API server of the run's version.
fn chart(run: &Run<'_>) -> Result<()> {
    let tools = chart::check()?;
    binaries()?;
    let mut command = tests(run, |package| package.name == CHART_CONTRACT)?;
    eprintln!("installing the charts to an API server of {}", run.release);
    command.env("PILOTHOUSE_HELM", tools.helm()).env("PILOTHOUSE_HELM_3", tools.helm_3());
    program::run(command.args(["--no-fail-fast", "--", "--ignored"]))
}

/// One busy control plane at a time: two cores carry no more without making times meaningless. Beside it runs what mostly waits:
/// the renewal of leaves that client-go looks at every five minutes, and then single crates.
fn end_to_end(run: &Run<'_>) -> Result<()> {
    binaries()?;
    let of_end_to_end = || tests(run, |package| package.name == END_TO_END);
    for mut built in [of_end_to_end()?, single_crates(run)?] {
        program::run(built.args(["--no-run", "--quiet"]))?;
    }
    let (mut renewal, mut crates, mut others) = (of_end_to_end()?, single_crates(run)?, of_end_to_end()?);
    renewal.args(["--", "--ignored", "--nocapture", "--skip", UPGRADE]);
    crates.args(["--no-fail-fast", "--", "--ignored", "--test-threads=1"]);
    others.args(["--no-fail-fast", "--", "--test-threads=1", "--nocapture"]);
    // One failure must not hide another: that would cost whoever mends it a run each.
    let (mut renewed, mut singly) = (Ok(()), Ok(()));
    let said = run.scratch.join("single-crates.log");
    eprintln!("what tests of single crates say is shown at the end; until then in {}", said.display());
    let together = thread::scope(|scope| {
        scope.spawn(|| {
            renewed = program::run(renewal.stdin(Stdio::null())).context("late renewals");
            singly = program::run_into(&mut crates, &said);
        });
        program::run(&mut others)
    });
    let shown = File::open(&said).and_then(|mut said| io::copy(&mut said, &mut io::stderr()));
    let shown = shown.map(drop).with_context(|| format!("cannot show {}", said.display()));
    renewed.and(singly).and(together).and(shown)
}

/// Tests of single crates that need the real binaries; without those they are ignored.
fn single_crates(run: &Run<'_>) -> Result<Command> {
    let others = [END_TO_END, CHART_CONTRACT, HOSTED, NODES, ROBUSTNESS];
    let mut command = tests(run, |package| !others.contains(&package.name.as_str()))?;
    command.arg("--lib");
    Ok(command)
}

/// `cargo xtask robustness` does the same with other seeds. One control plane at a time, as in `end_to_end`.
fn robustness(run: &Run<'_>) -> Result<()> {
    binaries()?;
    let mut command = tests(run, |package| package.name == ROBUSTNESS)?;
    program::run(command.args(["--no-fail-fast", "--", "--ignored", "--test-threads=1", "--nocapture"]))
}

/// What takes long, and what needs all versions: upgrades on one machine, and on the nodes. These have a test of their own;
/// that they serve at all is shown by every other one on them.
fn hosted_faults(run: &Run<'_>) -> Result<()> {
    let older = components::ensure_older()?;
    binaries()?;
    let newest = newest(run)?;
    let mut on_one_machine = tests(&newest, |package| package.name == END_TO_END)?;
    on_one_machine.env(UPGRADE_FROM, env::join_paths(&older)?);
    program::run(on_one_machine.args(["--", "--ignored", "--nocapture", UPGRADE]))?;
    images::with_profile(products::TESTED)?;
    let mut nodes = tests(&newest, |package| package.name == NODES)?;
    management_cluster::stage(&mut nodes)?;
    program::run(nodes.args(["--", "--ignored", "--nocapture"]))?;
    let mut command = on_nodes(&newest, &older)?;
    command.env("PILOTHOUSE_POLICY_TOOLS", components::ensure_tools(Tools::Policies)?);
    command.env("PILOTHOUSE_OLDER_NODE_TOOLS", env::join_paths(components::ensure_older_nodes()?)?);
    program::run(command.arg("--ignored"))
}

/// With no more of the version before than the upgrade needs.
fn hosted(run: &Run<'_>) -> Result<()> {
    let before = components::ensure_servers_before()?;
    binaries()?;
    images::with_profile(products::TESTED)?;
    program::run(&mut on_nodes(&newest(run)?, &[before])?)
}

/// Nodes run one version, so tests on them do, and none carries `--kubernetes` there.
fn newest<'a>(run: &Run<'a>) -> Result<Run<'a>> {
    Ok(Run { release: Release::pinned(DEFAULT_KUBERNETES)?, ..*run })
}

/// The tests of the chart on nodes, which upgrade from `older`, oldest first.
fn on_nodes(run: &Run<'_>, older: &[PathBuf]) -> Result<Command> {
    let mut command = tests(run, |package| package.name == HOSTED)?;
    management_cluster::stage(&mut command)?;
    command.env(UPGRADE_FROM, env::join_paths(older)?);
    command.args(["--no-fail-fast", "--", "--test-threads=1", "--nocapture"]);
    Ok(command)
}

/// The test files of some packages, all built as for `unit`: with fewer packages cargo would build everything anew.
fn tests(run: &Run<'_>, of: impl Fn(&Package) -> bool) -> Result<Command> {
    let workspace = Workspace::read()?;
    let mut command = cargo_test(run);
    command.args(workspace.tests(of));
    command.env("PILOTHOUSE_COMPONENTS", components::ensure(&run.release)?);
    command.env("PILOTHOUSE_BINARIES", products::static_directory(&workspace, products::TESTED));
    command.env("PILOTHOUSE_PRELOADABLE_BINARIES", products::preloadable_directory(&workspace));
    if let Some(library) = machine::fake_clock() {
        command.env("PILOTHOUSE_FAKE_CLOCK", library);
    }
    Ok(command)
}

fn cargo_test(run: &Run<'_>) -> Command {
    let mut command = program::cargo();
    command.args(["test", "--workspace"]).env(scratch::VARIABLE, run.scratch);
    command
}

const END_TO_END: &str = "end-to-end";
/// In the name of the one test of `end-to-end` that needs two versions.
const UPGRADE: &str = "an_upgrade";
const CHART_CONTRACT: &str = "chart-contract";
const HOSTED: &str = "hosted-control-plane";
/// Where tests find the components of older versions.
const UPGRADE_FROM: &str = "PILOTHOUSE_UPGRADE_FROM";
const ROBUSTNESS: &str = "robustness";
const NODES: &str = "management-cluster";
