//! The program behind `cargo xtask robustness`. It runs seeded or saved plans, and stops at the
//! first run that violates an invariant.
#![allow(clippy::print_stdout, reason = "command-line output")]

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Parser;
use test_harness::explorer::{Plan, in_own_namespaces};

/// Inject random faults and rotations into a control plane under load. Needs root.
#[derive(Debug, Parser)]
struct Arguments {
    /// Seed of the first run; later runs count up from it [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Number of runs
    #[arg(long, default_value_t = 1)]
    runs: u64,
    /// Time from the first to the last fault of a run
    #[arg(long, default_value = "2m", value_name = "DURATION", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Replay a plan that a run printed, such as those in tests/system/local/explorer/plans
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "duration"])]
    plan: Option<PathBuf>,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let first = arguments.seed.unwrap_or_else(|| rand::random::<u32>().into());
    for run in 0..arguments.runs {
        let plan = match &arguments.plan {
            Some(file) => saved(file)?,
            None => Plan::new(first.wrapping_add(run), arguments.duration),
        };
        let outcome = in_own_namespaces(async || test_harness::explorer::run(&plan).await);
        println!("{}", outcome.text());
        let violations = outcome.violations();
        if !violations.is_empty() {
            bail!(
                "invariants were violated ({}); save this plan and replay it with --plan FILE:\n{}\n{}\n{}",
                plan.about,
                plan.text(),
                violations.join("\n"),
                outcome.report.text()
            );
        }
    }
    Ok(())
}

fn saved(file: &Path) -> Result<Plan> {
    let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    Plan::read(&text).map_err(|why| anyhow!("{} is not a valid plan: {why}", file.display()))
}
