//! Command-line interface of the load generator.
#![allow(clippy::print_stdout, reason = "the command prints its report")]

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Parser;
use test_load::{Disruption, Mix, Report, Settings};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::signal::unix::{SignalKind, signal};

/// Generate load on an API server and report what the clients observe.
///
/// Each line on stdin becomes a mark in the report. SIGTERM or Ctrl-C stops the load early and
/// prints the report. Exit codes: 1 for a consistency violation, 3 for failed requests with
/// --no-failures, 4 if the run is invalid because this machine stalled.
#[derive(Debug, Parser)]
#[command(max_term_width = 110)]
struct Arguments {
    /// Kubeconfig with a client certificate or a token
    #[arg(long, env = "KUBECONFIG")]
    kubeconfig: PathBuf,
    /// Address to use instead of the kubeconfig's server. Repeat it to connect round-robin
    #[arg(long = "server", value_name = "HOST:PORT")]
    servers: Vec<String>,
    /// How long to generate load
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Number of clients that reuse their connection
    #[arg(long, default_value_t = 18, value_parser = clap::value_parser!(u64).range(0..=1_000))]
    clients: u64,
    /// Number of clients that open a new connection for every request
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(0..=1_000))]
    fresh_clients: u64,
    /// Total requests per second
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    rate: u64,
    /// Number of watches, each with its own connection
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(0..=1_000))]
    watches: u64,
    /// Let each watch select a tenth of the objects by label
    #[arg(long)]
    selective_watches: bool,
    /// Relative weights of reads, lists, writes and deletes
    #[arg(long, default_value = "60,5,30,5", value_name = "R,L,W,D", value_parser = mix)]
    mix: Mix,
    /// Time after which a request without a response counts as failed
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = humantime::parse_duration)]
    request_timeout: Duration,
    /// Leader leases in kube-system to monitor
    #[arg(
        long,
        default_value = "kube-controller-manager,kube-scheduler",
        value_delimiter = ',',
        value_name = "NAMES"
    )]
    leases: Vec<String>,
    /// Directory for report.txt, report.json and, with the cargo feature `plots`, report.svg
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Exit with code 3 if any request failed
    #[arg(long)]
    no_failures: bool,
}

fn main() -> Result<ExitCode> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start the runtime")?;
    let ended = runtime.block_on(run());
    // A normal shutdown would wait for the blocking read on stdin.
    runtime.shutdown_background();
    ended
}

async fn run() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let run = Disruption::start(settings(&arguments)).await.context("cannot start the load")?;
    println!("generating load in namespace {}", run.namespace());

    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let mut marks = BufReader::new(tokio::io::stdin()).lines();
    let mut more_marks = true;
    loop {
        tokio::select! {
            () = run.finished() => break,
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            line = marks.next_line(), if more_marks => match line {
                Ok(Some(line)) => run.mark(line.trim()),
                // The load continues after stdin is closed.
                Ok(None) | Err(_) => more_marks = false,
            },
        }
    }

    let report = run.stop().await.context("cannot verify the run")?;
    print!("{}", report.text());
    if let Some(directory) = &arguments.output {
        write(&report, directory)?;
    }
    Ok(ExitCode::from(verdict(&report, arguments.no_failures)))
}

fn settings(arguments: &Arguments) -> Settings {
    Settings {
        servers: arguments.servers.clone(),
        clients: arguments.clients as usize,
        fresh_clients: arguments.fresh_clients as usize,
        rate: arguments.rate as f64,
        mix: arguments.mix,
        watches: arguments.watches as usize,
        selective_watches: arguments.selective_watches,
        duration: arguments.duration,
        request_timeout: arguments.request_timeout,
        leases: arguments.leases.clone(),
        ..Settings::new(&arguments.kubeconfig)
    }
}

fn mix(text: &str) -> Result<Mix, String> {
    let parts: Vec<u32> = text.split(',').filter_map(|part| part.trim().parse().ok()).collect();
    match parts[..] {
        [reads, lists, writes, deletes] if text.split(',').count() == 4 && writes > 0 => {
            Ok(Mix { reads, lists, writes, deletes })
        }
        _ => Err("expected four comma-separated numbers, with the third (writes) above 0".to_owned()),
    }
}

fn write(report: &Report, directory: &Path) -> Result<()> {
    std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    base_fs::write_public(&directory.join("report.txt"), report.text().as_bytes())?;
    base_fs::write_public(&directory.join("report.json"), report.json().as_bytes())?;
    #[cfg(feature = "plots")]
    base_fs::write_public(&directory.join("report.svg"), report.plot()?.as_bytes())?;
    Ok(())
}

fn verdict(report: &Report, no_failures: bool) -> u8 {
    if !report.violations().is_empty() {
        1
    } else if report.invalid_reason().is_some() {
        4
    } else if no_failures && report.failed() > 0 {
        3
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use test_load::model::{Operation, OperationSummary};

    use super::*;

    #[test]
    fn a_watch_that_cannot_start_is_a_failed_request() {
        let failed = [("connect: connection refused".to_owned(), 1)].into();
        let summary = OperationSummary { failed, ..OperationSummary::default() };
        let report = Report { operations: [(Operation::Watch, summary)].into(), ..Report::default() };
        assert_eq!([verdict(&report, false), verdict(&report, true)], [0, 3]);
        assert_eq!(verdict(&Report::default(), true), 0);
    }

    #[test]
    fn an_invalid_run_has_its_own_exit_code() {
        let mut report = Report { seconds: 10.0, ..Report::default() };
        report.stalls.record(Duration::ZERO, Duration::from_secs(5));
        assert_eq!(verdict(&report, false), 4);
    }

    #[test]
    fn a_mix_is_four_numbers_and_includes_writes() {
        assert_eq!(mix("1, 2,3,4"), Ok(Mix { reads: 1, lists: 2, writes: 3, deletes: 4 }));
        for wrong in ["", "1,2,3", "1,2,0,4", "1,2,3,4,5", "a,2,3,4,5", "a,2,3,4"] {
            assert!(mix(wrong).is_err(), "{wrong}");
        }
    }
}
