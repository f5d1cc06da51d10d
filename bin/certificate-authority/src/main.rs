//! The certificate-authority binary. Parses the command line and runs `pki-authority`.

mod args;

use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context as _;
use args::{ABOUT, Extra, Inspect, Output};
use base_names::Component;
use base_process::Signals;
use net_health::{HealthServer, State, StatusRegistry};
use pki_authority::{ServerSettings, inspect, serve};
use supervisor_config::{Config, ValueArguments};
use supervisor_runtime::{ExtraCommand, FatalError, load_config, process_main};
use tokio_util::sync::CancellationToken;

/// The exit code of `inspect` if a certificate cannot be read.
const EXIT_PROBLEMS: u8 = 1;

fn main() -> ExitCode {
    let component = Component::CertificateAuthority;
    let check = |values: ValueArguments, _will_run| {
        let config = load_config(component, &values, &[])?;
        Ok((args::settings(&config)?, config))
    };
    process_main::<_, Extra, _, _>(component, ABOUT, check, run)
}

async fn run((settings, config): (ServerSettings, Arc<Config>), signals: Signals) -> anyhow::Result<u8> {
    config.logging.install()?;
    let instance = settings.instance.clone();
    let registry = StatusRegistry::new(&instance, Component::CertificateAuthority, base_telemetry::VERSION);
    let stop = CancellationToken::new();
    let health = HealthServer::bind(config.health_address()).await?;
    tracing::info!(instance, version = base_telemetry::VERSION, "started");
    let health = health.serve(registry.clone(), stop.clone());
    let stopping = async {
        let signal = signals.stop_requested().await;
        registry.enter(State::Draining, signal.as_ref());
        stop.cancel();
        std::future::pending::<()>().await;
    };
    tokio::select! {
        served = serve(settings, registry.clone(), stop.clone()) => served?,
        () = async { health.await; std::future::pending().await } => {}
        () = stopping => {}
    }
    registry.enter(State::Stopped, "all requests have completed");
    Ok(0)
}

impl ExtraCommand for Extra {
    async fn execute(self) -> Result<u8, FatalError> {
        let Self::Inspect(arguments) = self;
        Ok(print(&arguments)?)
    }
}

fn print(arguments: &Inspect) -> anyhow::Result<u8> {
    let found = inspect::inspect(&arguments.state_dir)?;
    let text = match arguments.output {
        Output::Table => inspect::table(&found),
        Output::Json => inspect::json(&found),
    };
    std::io::stdout().write_all(text.as_bytes()).context("cannot write to standard output")?;
    let problems = found.iter().any(|certificate| certificate.problem.is_some());
    Ok(if problems { EXIT_PROBLEMS } else { 0 })
}
