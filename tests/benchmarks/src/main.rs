//! `cargo xtask bench`: compares Pilothouse with plain Pods, and publishes the results in docs/benchmarks.md.
#![allow(clippy::print_stdout, reason = "this command prints its progress and results")]

mod backup;
mod baseline;
mod cleanup;
mod conformance;
mod crds;
mod election;
mod failures;
mod fleet;
mod idle;
mod load;
mod machine;
mod page;
mod peak_writes;
mod proxy;
mod restore;
mod results;
mod sample;
mod side;
mod tables;
mod timeout;
mod upgrade;
mod usage;
mod wake;

use anyhow::Result;
use clap::{Parser, Subcommand};

/// Compares Pilothouse with the same components in plain Pods.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask bench")]
struct Arguments {
    /// Only check the arguments. xtask does this before it builds the measured binaries
    #[arg(long, hide = true)]
    check: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Measure an install, and an upgrade to the next minor version of Kubernetes
    Upgrade(upgrade::Arguments),
    /// Measure what clients notice when a process or a node dies
    Failures(failures::Arguments),
    /// Measure a killed etcd leader with spare CPU time
    Election,
    /// Measure the highest rate of writes
    PeakWrites,
    /// Compare the proxy for etcd with direct connections, on this machine
    Proxy(proxy::Arguments),
    /// Measure the CPU and memory use of an idle default install
    Idle,
    /// Measure the same with 500 CRDs. This needs CPUs that both sides together do not saturate
    IdleCrds,
    /// Measure how long a write takes to reach the backup
    Backup,
    /// Measure a restore of the whole cluster, and of one namespace
    Restore,
    /// Measure a write to a hibernating control plane
    Wake,
    /// Measure the install, the upgrade and the idle cost of many tenants from Git
    Fleet(fleet::Arguments),
    /// Run upstream's conformance tests
    Conformance(conformance::Arguments),
    /// Update the page from the saved results, without measuring
    Render,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 1)]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if arguments.check {
        return Ok(());
    }

    net::tls::install_provider();
    match &arguments.command {
        Command::Upgrade(options) => upgrade::run(options).await,
        Command::Failures(options) => failures::run(options).await,
        Command::Election => election::run().await,
        Command::PeakWrites => peak_writes::run().await,
        Command::Proxy(options) => proxy::run(options).await,
        Command::Idle => idle::run(idle::Content::Empty).await,
        Command::IdleCrds => idle::run(idle::Content::Crds).await,
        Command::Backup => backup::run().await,
        Command::Restore => restore::run().await,
        Command::Wake => wake::run().await,
        Command::Fleet(options) => fleet::run(options).await,
        Command::Conformance(options) => conformance::run(options).await,
        Command::Render => page::render(),
    }
}
