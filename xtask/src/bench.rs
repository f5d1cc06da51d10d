//! `cargo xtask bench`: builds what a benchmark needs, and passes the arguments on to
//! tests/benchmarks, which publishes its results in docs/benchmarks.md.

use std::process::Command;

use anyhow::{Result, bail};

use crate::cargo_metadata::Workspace;
use crate::components::{self, DEFAULT_KUBERNETES, Release};
use crate::requirements::{self, Need};
use crate::scratch::{self, Scratch};
use crate::test::{Fixture, requirements_of};
use crate::{images, management_cluster, products, program};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Cargo profile of the measured binaries. `ci` has no link-time optimization and builds much faster.
    #[arg(long, default_value = "release", value_parser = ["release", products::TEST_PROFILE])]
    profile: String,
    /// The benchmark and its options. `help` lists the benchmarks, and `help NAME` the options.
    #[arg(required = true, trailing_var_arg = true, value_name = "BENCHMARK")]
    line: Vec<String>,
}

#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Conformance {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    options: Vec<String>,
}

impl Conformance {
    pub(crate) fn run(&self) -> Result<()> {
        run(&Arguments {
            profile: products::TEST_PROFILE.to_owned(),
            line: [&["conformance".to_owned()], self.options.as_slice()].concat(),
        })
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let line = &arguments.line;
    let name = line.first().map_or("help", String::as_str);
    if ["help", "render"].contains(&name) || line.iter().any(|word| word == "--help" || word == "-h") {
        return program::run(benchmarks().args(line));
    }

    // A typing error should not show only after a long build.
    program::run(benchmarks().arg("--check").args(line))?;
    let mut command = prepare(name, arguments)?;

    let scratch = Scratch::claim()?;
    command.env(scratch::VARIABLE, scratch.path()).env("PILOTHOUSE_PROFILE", &arguments.profile);
    program::run(command.args(line))
}

/// Builds and installs what the benchmark `name` needs. Returns the command that can find it.
fn prepare(name: &str, arguments: &Arguments) -> Result<Command> {
    let has_argo_cd = arguments.line.iter().any(|word| word.contains("argo-cd"));
    let fixtures: &[Fixture] = match name {
        "election" | "failures" | "idle" | "idle-crds" | "peak-writes" | "proxy" | "wake" => &[],
        "upgrade" => &[Fixture::PreviousServers],
        "backup" | "restore" => &[Fixture::Minio],
        "fleet" => &[
            Fixture::ExternalSecrets,
            Fixture::Gateway,
            Fixture::Minio,
            Fixture::Registry,
            if has_argo_cd { Fixture::ArgoCd } else { Fixture::Flux },
        ],
        "conformance" => &[Fixture::UpstreamTests],
        _ => bail!("the needs of the benchmark {name} are unknown: add them to xtask/src/bench.rs"),
    };

    let (workspace, release) = (Workspace::read()?, Release::pinned(DEFAULT_KUBERNETES)?);
    let mut command = benchmarks();
    if ["backup", "proxy"].contains(&name) {
        use_binaries(&mut command, &workspace, &arguments.profile)?;
    } else {
        let mut needs = [&[Need::Root, Need::Images, Need::Nodes][..], &requirements_of(fixtures)].concat();
        needs.extend((name == "conformance").then_some(Need::Workers));
        requirements::ensure(&needs)?;
        // The management cluster is not measured, so it can use the faster build.
        use_binaries(&mut command, &workspace, products::TEST_PROFILE)?;
        images::with_profile(&arguments.profile)?;
        management_cluster::use_nodes(&mut command)?;
    }

    command.env("PILOTHOUSE_COMPONENTS", components::ensure(&release)?);
    for fixture in fixtures {
        fixture.provide(&mut command, &workspace, &release)?;
    }
    Ok(command)
}

/// Builds the binaries that run on this machine, and tells `command` where they are.
fn use_binaries(command: &mut Command, workspace: &Workspace, profile: &str) -> Result<()> {
    let (mut build, binaries) = if profile == products::TEST_PROFILE {
        (products::static_build(workspace), products::static_directory(workspace))
    } else {
        (products::release_build(workspace), workspace.target_directory.join("release"))
    };
    command.env("PILOTHOUSE_BINARIES", binaries);
    program::run(&mut build)
}

/// The command that runs tests/benchmarks. The profile `load` optimizes its load generator.
fn benchmarks() -> Command {
    let mut command = program::cargo();
    command.args(["run", "--profile=load", "--package=benchmarks", "--"]);
    command
}
