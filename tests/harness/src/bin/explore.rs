//! The program behind `cargo xtask explore`. It runs seeded or saved plans, and stops at the first step
//! that violates an invariant.
#![allow(clippy::print_stdout, reason = "command-line output")]

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Parser;
use test_harness::Place;
use test_harness::explorer::{Options, Plan, explore};
use tokio::time::Instant;

/// Apply random changes and faults to a control plane, and check it after each step. Needs root.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask explore", bin_name = "cargo xtask explore", max_term_width = 100)]
struct Arguments {
    /// Run the control plane in Pods on test nodes, instead of directly on this machine
    #[arg(long)]
    hosted: bool,
    /// Seed of the first plan. Each further plan adds one [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Stop after this time, once the current step has finished
    #[arg(long, default_value = "10m", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Number of steps in each plan. Every plan starts a new control plane
    #[arg(long, default_value_t = 12, value_name = "COUNT")]
    steps: usize,
    /// Replay a whole plan that a run printed, or one from tests/system/plans
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "duration", "steps"])]
    plan: Option<PathBuf>,
    /// Print the first plan without running it
    #[arg(long)]
    dry_run: bool,
    /// Install the release that the compatibility tests upgrade from, instead of this checkout
    #[arg(long, requires = "hosted")]
    previous: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let place = if arguments.hosted { Place::Hosted } else { Place::Local };
    let mut options = Options::default();
    if arguments.previous {
        options.build =
            Some(std::env::var_os("PILOTHOUSE_PREVIOUS").context("use `cargo xtask explore`")?.into());
    }

    let first_seed = arguments.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let mut plans: Box<dyn Iterator<Item = Plan>> = if let Some(file) = &arguments.plan {
        Box::new(std::iter::once(read_plan(file, place)?))
    } else {
        options.deadline = Some(Instant::now() + arguments.duration);
        Box::new((first_seed..).map(|seed| Plan::generate(seed, place, arguments.steps)))
    };

    if arguments.dry_run {
        print!("{}", plans.next().context("there is no plan")?.text());
        return Ok(());
    }

    let (mut steps, mut events) = (0, 0);
    for mut plan in plans {
        let outcome = explore(&plan, place, &options);
        steps += outcome.steps;
        events += outcome.events;
        println!("{steps} steps with {events} changes and faults have passed so far");

        if !outcome.violations.is_empty() {
            plan.steps.truncate(outcome.steps + 1);
            bail!(
                "the cluster differs from the model:\n- {}\n\nSave this plan, and replay it with --plan FILE:\n{}",
                outcome.violations.join("\n- "),
                plan.text()
            );
        }
        if options.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            break;
        }
    }
    Ok(())
}

fn read_plan(file: &Path, place: Place) -> Result<Plan> {
    let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let plan = Plan::read(&text).map_err(|why| anyhow!("{} is not a valid plan: {why}", file.display()))?;
    plan.check_place(place).map_err(|why| anyhow!("{}: {why}; add or remove --hosted", file.display()))?;
    Ok(plan)
}
