//! `cargo xtask bench`: compares Pilothouse with a baseline without supervisors, and writes the
//! results as pages and plots.
#![allow(clippy::print_stdout, reason = "this command prints its progress and results")]

mod backup;
mod baseline;
mod cleanup;
mod conformance;
mod disruption;
mod hosted;
mod machine;
mod memory;
mod page;
mod plot;
mod sample;
mod start;
mod timeout;
mod tunnel;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Parser, Subcommand};

/// Compares Pilothouse with the same components without supervisors.
#[derive(Debug, Parser)]
struct Arguments {
    /// Directory for the page and its plots
    #[arg(long)]
    output: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Measure the start time and overhead on this machine
    Start(start::Arguments),
    /// Measure `helm install` on three nodes
    Hosted(hosted::Arguments),
    /// Measure the effect of changes and failures on clients
    Disruption(disruption::Arguments),
    /// Measure the effect of rollouts on webhooks, logs and aggregated APIs
    Tunnel(tunnel::Arguments),
    /// Measure the RPO and the cost of backups, and the time of a restore
    Backup(backup::Arguments),
    /// Run upstream's conformance tests
    Conformance(conformance::Arguments),
    /// Render the disruption and conformance pages from their saved results, without measuring
    Render,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 1)]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    net_tls::install_provider();
    let page = match &arguments.command {
        Command::Start(options) => start::run(options).await?,
        Command::Hosted(options) => hosted::run(options, &arguments.output).await?,
        Command::Disruption(options) => disruption::run(options, &arguments.output).await?,
        Command::Tunnel(options) => tunnel::run(options).await?,
        Command::Backup(options) => backup::run(options).await?,
        Command::Conformance(options) => conformance::run(options, &arguments.output).await?,
        Command::Render => {
            conformance::render_saved(&arguments.output)?.write(&arguments.output)?;
            disruption::render_saved(&arguments.output)?
        }
    };
    page.write(&arguments.output)?;
    println!("{}", page.markdown);
    Ok(())
}
