//! `cargo xtask robustness`: builds the binaries, then runs tests/robustness with new seeds or a
//! saved plan.

use std::path::PathBuf;

use anyhow::{Context as _, Result};

use crate::cargo_metadata::Workspace;
use crate::components::{DEFAULT_KUBERNETES, Release};
use crate::requirements::{self, Need};
use crate::scratch::{self, Scratch};
use crate::{program, test};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Kubernetes version: 1.35, 1.36 or 1.37.
    #[arg(long, default_value = DEFAULT_KUBERNETES, value_name = "VERSION")]
    kubernetes: String,
    /// Seed of the first run. Each further run adds one [default: random].
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// Number of runs. Each run starts a new control plane.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    runs: u64,
    /// Time from the first to the last fault of a run, in whole seconds.
    #[arg(long, default_value = "2m", value_name = "DURATION")]
    duration: humantime::Duration,
    /// Replay a plan that a failed run printed, or one from tests/system/local/explorer/plans.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "duration"])]
    plan: Option<PathBuf>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    requirements::ensure(&[Need::Root, Need::Protoc, Need::Faults])?;
    let release = Release::pinned(&arguments.kubernetes)?;
    let scratch = Scratch::claim()?;
    let mut command = program::cargo();
    command.args(["run", "--quiet", "--package", "robustness", "--"]);
    command.args(["--runs", &arguments.runs.to_string()]);
    match &arguments.plan {
        // The tool runs in the root of the checkout, so it needs an absolute path.
        Some(file) => {
            let file = file.canonicalize().with_context(|| format!("cannot find {}", file.display()))?;
            command.arg("--plan").arg(file)
        }
        None => command.args(["--duration", &arguments.duration.to_string()]),
    };
    command.args(arguments.seed.iter().flat_map(|seed| ["--seed".to_owned(), seed.to_string()]));
    command.env(scratch::VARIABLE, scratch.path());
    test::use_static_binaries(&mut command, &Workspace::read()?, &release)?;
    program::run(&mut command)
}
