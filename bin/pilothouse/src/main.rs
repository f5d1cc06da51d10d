//! The `pilothouse` command. It parses the arguments, runs a subcommand and sets the exit code.

mod args;

use std::io::{ErrorKind, IsTerminal as _, Write as _};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use base_process::{InstalledSignals, Signals};
use clap::CommandFactory as _;
use cli::backup::Request;
use cli::commands::{CommandError, Summary, Target};
use cli::download::DownloadError;
use cli::join::JoinCommand;
use cli::local::{Daemon, Display, LogRequest, PrepareError};
use cli::status::HostedError;
use supervisor_runtime::block_on;
use time::OffsetDateTime;
use verdict::{ControlPlaneStatus, Report, Verdict, problem_list, table_for_terminal};

use crate::args::{
    Action, BackupCommand, CommandLine, DiagnoseArguments, JoinArguments, KubeconfigArguments, ListArguments,
    LogsArguments, Output, StatusArguments, UpArguments,
};

const SUCCESS: u8 = 0;
const FAILURE: u8 = 1;
const USAGE: u8 = 2;
const NOT_READY: u8 = 3;
const BLOCKED: u8 = 4;
/// `EX_UNAVAILABLE`. On this code, `cargo xtask up` builds the binaries from source instead.
const UNREACHABLE: u8 = 69;
/// Three ConfigMaps of up to 1 MiB each, and their metadata.
const MAX_CONFIG_MAPS_BYTES: u64 = 4 << 20;

fn main() -> ExitCode {
    // This comes first so that a signal that arrives during argument parsing is not lost.
    let installed = InstalledSignals::install();
    let action = CommandLine::read().action;
    net::tls::install_provider();
    let outcome = installed.map_err(Into::into).and_then(|installed| {
        block_on(installed, async move |signals| Box::pin(run(action, &signals)).await)
    });
    ExitCode::from(outcome.unwrap_or_else(|error| {
        print_error(format_args!("{error:#}"));
        match (error.downcast_ref(), error.downcast_ref()) {
            (Some(PrepareError::Settings(_) | PrepareError::Change(_)), _) => USAGE,
            (_, Some(DownloadError::Unreachable { .. })) => UNREACHABLE,
            _ if matches!(error.downcast_ref(), Some(CommandError::Incomplete { .. })) => NOT_READY,
            _ if matches!(error.downcast_ref(), Some(CommandError::Blocked(_))) => BLOCKED,
            _ => FAILURE,
        }
    }))
}

async fn run(action: Action, signals: &Signals) -> Result<u8> {
    match action {
        Action::Up(arguments) if arguments.dry_run => {
            print_line(cli::local::dry_run(&arguments.request()?).await?.trim_end())
        }
        Action::Up(arguments) if arguments.detach && arguments.background.is_none() => {
            up_detached(*arguments, signals).await
        }
        Action::Up(arguments) => up(*arguments, signals).await,
        Action::Env { ttl, plane } => {
            interruptible(signals, async { print_line(&plane.target()?.env(ttl).await?) }, None).await
        }
        Action::List(arguments) => interruptible(signals, list(arguments), None).await,
        Action::Wait { timeout, ignore_rotations, plane } => {
            let wait =
                async { print_line(&completion(&plane.target()?.wait(timeout, !ignore_rotations).await?)) };
            interruptible(signals, wait, None).await
        }
        Action::Status(arguments) => status(arguments, signals).await,
        Action::Kubeconfig(arguments) => interruptible(signals, kubeconfig(arguments), None).await,
        Action::Diagnose(arguments) => interruptible(signals, diagnose(arguments), None).await,
        Action::Backup(command) => backup(command, signals).await,
        Action::Fence(hosted) => {
            let access = hosted.access().context("set --release")?;
            let fence = async {
                print_line(cli::backup::fence(&access, base_telemetry::print_stderr).await?.trim_end())
            };
            let hint = "the API may be down; run `fence` again, or `unfence` to abort".to_owned();
            interruptible(signals, fence, Some(hint)).await
        }
        Action::Unfence(hosted) => {
            cli::backup::unfence(&hosted.access().context("set --release")?).await?;
            print_line("Removed the fence. Follow the start with `pilothouse status`.")
        }
        Action::Logs(LogsArguments { target, follow, tail, plane }) => {
            let (plane, request) = (plane.target()?, LogRequest { target, follow, tail });
            tokio::select! {
                printed = plane.logs(&request) => printed?,
                _ = signals.stop_requested() => {}
            }
            Ok(SUCCESS)
        }
        Action::JoinCommand(arguments) => interruptible(signals, join_command(arguments), None).await,
        Action::NodeCredentials(arguments) => {
            let (paths, request) = (arguments.selection.paths()?, arguments.request());
            let issue = async {
                cli::local::node_credentials(&paths, &arguments.selection.name, &request).await?;
                Ok(SUCCESS)
            };
            interruptible(signals, issue, None).await
        }
        Action::Rotate(arguments) => {
            let rotate =
                async { print_line(&arguments.plane.target()?.rotate(arguments.keys.staged()).await?) };
            interruptible(signals, rotate, None).await
        }
        Action::ImportValues { file } => {
            let list = base_fs::read_limited(&file, MAX_CONFIG_MAPS_BYTES)?;
            print_line(etcd_import::values_file(&String::from_utf8_lossy(&list))?.trim_end())
        }
        Action::Down(arguments) => {
            let paths = arguments.selection.paths()?;
            let down = async {
                let mut display = Display::on_stdout();
                cli::local::down(&paths, &arguments.selection.name, arguments.purge, &mut display).await?;
                Ok(SUCCESS)
            };
            let command = paths.command(if arguments.purge { "down --purge" } else { "down" });
            interruptible(signals, down, Some(format!("the shutdown continues; run `{command}` to finish")))
                .await
        }
        Action::Download(arguments) => {
            let download = arguments.download()?;
            let run = async {
                download.run().await?;
                print_line(&download.directory().to_string_lossy())
            };
            interruptible(signals, run, None).await
        }
        Action::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut CommandLine::command(), "pilothouse", &mut script);
            print(&script).map(|_| SUCCESS)
        }
    }
}

/// Runs `work` until it finishes or a signal arrives. After a signal, prints `hint` and returns the
/// exit code that a shell reports for that signal.
fn interruptible(
    signals: &Signals,
    work: impl Future<Output = Result<u8>>,
    hint: Option<String>,
) -> impl Future<Output = Result<u8>> {
    let work = Box::pin(work);
    async move {
        let signal = tokio::select! {
            // The work is polled first, so it has started by the time the hint says that it continues.
            biased;
            outcome = work => return outcome,
            signal = signals.stop_requested() => signal,
        };
        if let Some(hint) = hint {
            print_error(format_args!("received {signal}: {hint}"));
        }
        Ok(interrupted(signal))
    }
}

fn interrupted(signal: base_process::Signal) -> u8 {
    u8::try_from(128 + signal as i32).unwrap_or(FAILURE)
}

async fn up(arguments: UpArguments, signals: &Signals) -> Result<u8> {
    let mut display = if arguments.background.is_some() { Display::quiet() } else { Display::on_stdout() };
    let prepared = tokio::select! {
        prepared = cli::local::prepare(arguments.request()?, &mut display) => prepared?,
        // No process has started yet.
        _ = signals.stop_requested() => return Ok(SUCCESS),
    };
    cli::local::up(prepared, signals, &mut display).await?;
    Ok(SUCCESS)
}

async fn up_detached(arguments: UpArguments, signals: &Signals) -> Result<u8> {
    let timeout = arguments.timeout;
    let request = arguments.request()?;
    let validate = async { Ok(cli::local::validate_and_download(&request).await.map(|()| SUCCESS)?) };
    let code = interruptible(signals, validate, None).await?;
    if code != SUCCESS {
        return Ok(code);
    }
    let daemon = Daemon {
        program: std::env::current_exe().context("cannot locate the pilothouse binary")?,
        arguments: std::env::args_os().skip(1).collect(),
        values: request.values,
        name: request.name,
        paths: request.paths,
        timeout,
    };
    let start = async {
        cli::local::start_in_background(&daemon, &mut Display::on_stdout()).await?;
        Ok(SUCCESS)
    };
    let down = daemon.paths.command("down");
    let hint = format!("the control plane keeps running in the background; stop it with `{down}`");
    interruptible(signals, start, Some(hint)).await
}

/// A problem that the change did not cause does not fail `wait`, but is printed.
fn completion(verdict: &Verdict) -> String {
    if verdict.is_healthy() {
        return "The control plane is ready and up to date.".to_owned();
    }
    format!(
        "The control plane is up to date, but degraded.\n\n{}",
        problem_list(&verdict.problems).trim_end()
    )
}

/// Prints the status once, or repeatedly with `--watch`. Returns the exit code of the last round.
async fn status(StatusArguments { output, watch, plane }: StatusArguments, signals: &Signals) -> Result<u8> {
    let target = plane.target()?;
    let mut observer = target.observer().await?;
    let mut last_code = None;
    loop {
        let status = tokio::select! {
            status = observer.status() => status.map_err(anyhow::Error::from),
            _ = signals.stop_requested() => return Ok(last_code.unwrap_or(FAILURE)),
        };
        let code = match status {
            Ok(status) => {
                let verdict = Verdict::of(&status, OffsetDateTime::now_utc());
                let code = if verdict.is_healthy() { SUCCESS } else { NOT_READY };
                if !print(render_status(output, watch, &status, &verdict)?.as_bytes())? || !watch {
                    return Ok(code);
                }
                code
            }
            // A watch that has worked once continues through errors, which are common during a
            // rollout.
            Err(error) if last_code.is_some() => {
                print_error(format_args!("{error:#}"));
                NOT_READY
            }
            Err(error) => return Err(error),
        };
        last_code = Some(code);
        if tokio::time::timeout(observer.interval(), signals.stop_requested()).await.is_ok() {
            return Ok(code);
        }
    }
}

async fn list(ListArguments { all_namespaces, output, management }: ListArguments) -> Result<u8> {
    let is_optional = !all_namespaces && management.is_default();
    let mut summaries = cli::commands::list_local().await;
    let hosted =
        cli::commands::list_hosted(&management.access(), all_namespaces).await.map(|it| summaries.extend(it));
    let text = match output {
        Output::Table => cli::commands::list_table(&summaries),
        Output::Json => serde_json::to_string_pretty(&summaries)? + "\n",
    };
    print(text.as_bytes())?;
    let code = if summaries.iter().all(Summary::is_healthy) { SUCCESS } else { NOT_READY };
    match hosted {
        Err(HostedError::NoKubeconfig { .. }) if is_optional => Ok(code),
        hosted => Ok(hosted.map(|()| code)?),
    }
}

fn render_status(
    output: Output,
    watch: bool,
    status: &ControlPlaneStatus,
    verdict: &Verdict,
) -> Result<String> {
    let mut text = match output {
        Output::Table => {
            let size = terminal_size::terminal_size_of(std::io::stdout());
            table_for_terminal(
                status,
                verdict,
                OffsetDateTime::now_utc(),
                size.map(|(width, _)| width.0.into()),
            )
        }
        Output::Json => {
            serde_json::to_string_pretty(&Report { verdict, instances: &status.instances })? + "\n"
        }
    };
    if watch && std::io::stdout().is_terminal() {
        // Move the cursor to the top left and clear the screen.
        text.insert_str(0, "\x1b[H\x1b[J");
    }
    Ok(text)
}

async fn kubeconfig(KubeconfigArguments { path, ttl, emergency, plane }: KubeconfigArguments) -> Result<u8> {
    let target = plane.target()?;
    let text = match ttl {
        Some(ttl) => report_expiry(target.administrator().await?.short_lived_kubeconfig(ttl).await?),
        None if emergency => report_expiry(target.emergency_kubeconfig().await?),
        None if path => target.kubeconfig().await?.origin + "\n",
        None => target.kubeconfig().await?.text,
    };
    print(text.as_bytes()).map(|_| SUCCESS)
}

fn report_expiry((text, expires): (String, OffsetDateTime)) -> String {
    print_error(format_args!(
        "the kubeconfig expires at {}",
        humantime::format_rfc3339_seconds(expires.into())
    ));
    text
}

/// Writes the archive and prints its path. Sources that cannot be read are only warnings.
async fn diagnose(DiagnoseArguments { file, plane }: DiagnoseArguments) -> Result<u8> {
    let target = plane.target()?;
    let (name, archive) = (target.name(), target.diagnose().await?);
    for problem in archive.problems() {
        print_error(format_args!("warning: {problem}"));
    }
    let now = OffsetDateTime::now_utc();
    // tar treats a file name with a colon as remote.
    let time = humantime::format_rfc3339_seconds(now.into()).to_string().replace([':', '-'], "");
    let root = format!("pilothouse-{name}-{time}");
    let path = file.unwrap_or_else(|| format!("{root}.tar.gz").into());
    // Files are replaced by a rename, which would destroy a device or a link such as /dev/stdout.
    let is_special = path.symlink_metadata().is_ok_and(|existing| !existing.is_file());
    anyhow::ensure!(!is_special, "{}: not a regular file", path.display());
    base_fs::write_private(&path, &archive.pack(&root, now)?)?;
    print_line(&path.to_string_lossy())
}

async fn backup(command: BackupCommand, signals: &Signals) -> Result<u8> {
    match command {
        BackupCommand::List { output, store, plane } => match store.config() {
            Some(store) => respond(signals, cli::backup::list(&store, output == Output::Json)).await,
            None => {
                respond(signals, plane.target()?.ask_backup(Request::List { json: output == Output::Json }))
                    .await
            }
        },
        BackupCommand::Verify { identity, cluster, store, plane } => match store.config().zip(identity) {
            Some((store, identity)) => {
                respond(signals, cli::backup::verify(&store, &identity, cluster.as_deref())).await
            }
            None => respond(signals, plane.target()?.ask_backup(Request::Verify)).await,
        },
        BackupCommand::Create(plane) => respond(signals, plane.target()?.ask_backup(Request::Create)).await,
        // A drill has to clean up after a signal.
        BackupCommand::Drill(arguments) => match arguments.drill()?.run(signals.stop_requested()).await? {
            Ok(report) => print_result(&report.text, report.passed),
            Err(signal) => Ok(interrupted(signal)),
        },
    }
}

fn respond<E: Into<anyhow::Error>>(
    signals: &Signals,
    response: impl Future<Output = Result<cli::backup::Response, E>>,
) -> impl Future<Output = Result<u8>> {
    let work = async { response.await.map_err(Into::into).and_then(|it| print_result(&it.text, it.success)) };
    interruptible(signals, work, None)
}

fn print_result(text: &str, success: bool) -> Result<u8> {
    print(text.as_bytes()).map(|_| if success { SUCCESS } else { FAILURE })
}

async fn join_command(JoinArguments { ttl, refresh, plane }: JoinArguments) -> Result<u8> {
    let target = plane.target()?;
    if let Target::Local(paths, name) = &target {
        anyhow::ensure!(
            cli::local::read_manifest(paths, name)?.settings.advertised().is_some(),
            "nodes cannot reach a control plane on 127.0.0.1; run `{}`, then `{} --advertise-address IP`",
            paths.command("down"),
            paths.command("up"),
        );
    }
    let administrator = target.administrator().await?;
    let command = JoinCommand::create(administrator.client(), ttl).await?;
    if command.is_internal() {
        print_error(format_args!(
            "{} is reachable only inside the management cluster; for other nodes, set \
             apiServer.service.type and apiServer.externalAddresses",
            command.address
        ));
    }
    print_line(&if refresh { command.refresh_script() } else { command.to_string() })
}

/// Writes to stdout. Returns false if the reader has closed the pipe, as `| head` does.
fn print(text: &[u8]) -> Result<bool> {
    let mut stdout = std::io::stdout();
    match stdout.write_all(text).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error).context("cannot write to stdout"),
    }
}

fn print_line(line: &str) -> Result<u8> {
    print(format!("{line}\n").as_bytes()).map(|_| SUCCESS)
}

fn print_error(message: std::fmt::Arguments<'_>) {
    base_telemetry::print_stderr(&format!("pilothouse: {message}"));
}
