//! The command people type: parse, run, exit code. Logic lives in `local-control-plane` and `hosted-status`.

mod args;

use std::io::{ErrorKind, IsTerminal as _, Write as _};
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use base_process::{InstalledSignals, Signal, Signals};
use cli_local::{
    Daemon, Display, LogRequest, Plan, PrepareError, check_flags, down, gather, log_to_state_directory,
    node_credentials, prepare, print_logs, read_manifest, rotate, start_in_background, up,
};
use cli_status::hosted::HostedControlPlane;
use cli_status::{InstanceStatus, table};
use pki_certificates::Rotated;
use supervisor_runtime::block_on;
use time::OffsetDateTime;

use crate::args::{
    Action, CommandLine, KubeconfigArguments, Output, RotateArguments, StatusArguments, UpArguments, What,
    Which,
};

const FAILURE: u8 = 1;
const USAGE: u8 = 2;
const NOT_READY: u8 = 3;

fn main() -> ExitCode {
    // Before anything else: a stop that comes while flags are parsed must not be lost.
    let installed = InstalledSignals::install();
    let action = CommandLine::read().action;
    net_tls::install_provider();
    let outcome = installed.map_err(Into::into).and_then(|installed| {
        block_on(installed, async move |signals| Box::pin(run(action, &signals)).await)
    });
    match outcome {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            base_telemetry::tell(&format!("pilothouse: {error:#}"));
            let usage = matches!(error.downcast_ref(), Some(PrepareError::Settings(_)));
            ExitCode::from(if usage { USAGE } else { FAILURE })
        }
    }
}

async fn run(action: Action, signals: &Signals) -> Result<u8> {
    match action {
        Action::Up(arguments) if arguments.detach && !arguments.background => {
            detached(*arguments, signals).await
        }
        Action::Up(arguments) => foreground(*arguments, signals).await,
        Action::Status(arguments) => status(&arguments, signals).await,
        Action::Kubeconfig(arguments) => kubeconfig(&arguments),
        Action::Logs(arguments) => {
            let request = arguments.request();
            tokio::select! {
                printed = logs(&arguments.which, &request) => printed,
                _ = signals.stop_asked() => Ok(0),
            }
        }
        Action::NodeCredentials(arguments) => {
            let which = &arguments.which;
            let (paths, request) = (which.paths()?, arguments.request());
            let made = pin!(node_credentials(&paths, &which.name, &request));
            Ok(unless_stopped(signals, made).await?.map_or_else(interrupted, |()| 0))
        }
        Action::Rotate(arguments) => begin_rotation(&arguments, signals).await,
        Action::Down(arguments) => {
            let which = &arguments.which;
            let (paths, mut display) = (which.paths()?, Display::on_stdout());
            let gone = pin!(down(&paths, &which.name, arguments.purge, &mut display));
            let gone = unless_stopped(signals, gone).await?;
            Ok(gone.map_or_else(
                |signal| {
                    let again = paths.command(if arguments.purge { "down --purge" } else { "down" });
                    base_telemetry::tell(&format!(
                        "pilothouse: {signal}: what was asked to stop goes on stopping; `{again}` goes on from there"
                    ));
                    interrupted(signal)
                },
                |()| 0,
            ))
        }
    }
}

/// What came of something that may be left at any time, or the signal that ended it before.
async fn unless_stopped<T, E>(
    signals: &Signals,
    what: impl Future<Output = Result<T, E>>,
) -> Result<Result<T, Signal>, E> {
    tokio::select! {
        // First, so that it has begun when it is said to go on.
        biased;
        outcome = what => outcome.map(Ok),
        signal = signals.stop_asked() => Ok(Err(signal)),
    }
}

/// As a shell tells it of a process that the signal ended.
fn interrupted(signal: Signal) -> u8 {
    u8::try_from(128 + signal as i32).unwrap_or(FAILURE)
}

async fn begin_rotation(arguments: &RotateArguments, signals: &Signals) -> Result<u8> {
    let which = &arguments.which;
    let what = match arguments.what {
        What::ServiceAccountKey => Rotated::ServiceAccount,
        What::EncryptionKey => Rotated::Encryption,
        What::CertificateAuthorities => Rotated::CertificateAuthorities,
    };
    let paths = which.paths()?;
    let number = match unless_stopped(signals, pin!(rotate(&paths, &which.name, what))).await? {
        Ok(number) => number,
        Err(signal) => return Ok(interrupted(signal)),
    };
    let which_one = match what {
        Rotated::CertificateAuthorities => format!("CA {number} of every kind"),
        Rotated::ServiceAccount | Rotated::Encryption => format!("{what} key {number}"),
    };
    print(
        format!("{which_one} is on its way; `{}` shows how far it is\n", paths.command("status")).as_bytes(),
    )?;
    Ok(0)
}

async fn foreground(arguments: UpArguments, signals: &Signals) -> Result<u8> {
    let logs = arguments.logs.clone();
    let paths = arguments.which.paths()?;
    let mut display = if arguments.background { Display::quiet() } else { Display::on_stdout() };
    let prepared = tokio::select! {
        prepared = prepare(arguments.request()?, &mut display) => prepared?,
        // Nothing was started.
        _ = signals.stop_asked() => return Ok(0),
    };
    log_to_state_directory(&logs, &paths)?;
    up(prepared, signals, &mut display).await?;
    Ok(0)
}

async fn detached(arguments: UpArguments, signals: &Signals) -> Result<u8> {
    let limit = arguments.timeout();
    let request = arguments.request()?;
    check_flags(&request)?;
    let daemon = Daemon {
        program: std::env::current_exe().context("cannot tell where pilothouse itself lies")?,
        arguments: std::env::args_os().skip(1).chain(["--background".into()]).collect(),
        name: request.name,
        paths: request.paths,
        limit,
    };
    let mut display = Display::on_stdout();
    let ready = pin!(start_in_background(&daemon, &mut display));
    let ready = unless_stopped(signals, ready).await?;
    Ok(ready.map_or_else(
        |signal| {
            let down = daemon.paths.command("down");
            base_telemetry::tell(&format!(
                "pilothouse: {signal}: it goes on in the background; `{down}` stops it"
            ));
            interrupted(signal)
        },
        |()| 0,
    ))
}

async fn status(arguments: &StatusArguments, signals: &Signals) -> Result<u8> {
    let mut hosted = match arguments.access() {
        Some(access) => Some(HostedControlPlane::open(&access).await?),
        None => None,
    };
    // Each look at Pods costs the management cluster a connection for each.
    let pause = Duration::from_secs(if hosted.is_some() { 2 } else { 1 });
    let mut seen = None;
    loop {
        let statuses = tokio::select! {
            statuses = look(hosted.as_mut(), &arguments.which) => statuses,
            _ = signals.stop_asked() => return Ok(seen.unwrap_or(FAILURE)),
        };
        match statuses {
            Ok(statuses) => {
                let code = if statuses.iter().all(|status| status.ready) { 0 } else { NOT_READY };
                if !print_statuses(arguments, &statuses)? {
                    return Ok(code);
                }
                seen = Some(code);
            }
            // Whoever watches a change watches through its troubles.
            Err(error) if seen.is_some() => {
                base_telemetry::tell(&format!("pilothouse: {error:#}"));
                seen = Some(NOT_READY);
            }
            Err(error) => return Err(error),
        }
        if let (Some(code), false) = (seen, arguments.watch) {
            return Ok(code);
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            _ = signals.stop_asked() => return Ok(seen.unwrap_or(FAILURE)),
        }
    }
}

async fn look(hosted: Option<&mut HostedControlPlane>, which: &Which) -> Result<Vec<InstanceStatus>> {
    if let Some(hosted) = hosted {
        return Ok(hosted.status().await?);
    }
    let paths = which.paths()?;
    let manifest = read_manifest(&paths, &which.name)?;
    Ok(gather(&Plan::recorded(&manifest, &paths), &paths).await?)
}

fn print_statuses(arguments: &StatusArguments, statuses: &[InstanceStatus]) -> Result<bool> {
    let mut text = match arguments.output {
        Output::Table => table(statuses, OffsetDateTime::now_utc()),
        Output::Json => serde_json::to_string_pretty(statuses)? + "\n",
    };
    if arguments.watch && std::io::stdout().is_terminal() {
        // Home, and away with what was there.
        text.insert_str(0, "\x1b[H\x1b[J");
    }
    print(text.as_bytes())
}

/// Prints; false when nobody reads any more, as behind `| head`, which is no failure.
fn print(text: &[u8]) -> Result<bool> {
    let mut stdout = std::io::stdout();
    match stdout.write_all(text).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error).context("cannot print"),
    }
}

fn kubeconfig(arguments: &KubeconfigArguments) -> Result<u8> {
    let paths = arguments.which.paths()?;
    read_manifest(&paths, &arguments.which.name)?;
    let path = paths.kubeconfig();
    let content = std::fs::read(&path).with_context(|| {
        format!(
            "there is no {} yet; `{}` writes it once its certificate is signed",
            path.display(),
            paths.command("up")
        )
    })?;
    let text = if arguments.path { format!("{}\n", path.display()).into_bytes() } else { content };
    print(&text)?;
    Ok(0)
}

async fn logs(which: &Which, request: &LogRequest) -> Result<u8> {
    let paths = which.paths()?;
    let manifest = read_manifest(&paths, &which.name)?;
    print_logs(&Plan::recorded(&manifest, &paths), &paths, request, &mut std::io::stdout()).await?;
    Ok(0)
}
