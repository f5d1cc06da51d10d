//! A child process whose faults are selected by flags. See `--help`.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base_wait::Silent;
use clap::{Parser, Subcommand};
use misbehaving_child::{Misbehavior, serve, until_exists};
use nix::sys::signal::{SigSet, Signal, raise};
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

#[derive(Debug, Parser)]
#[command(about = "A child process with configurable faults")]
struct CommandLine {
    #[command(flatten)]
    misbehavior: Misbehavior,
    #[command(subcommand)]
    role: Option<Role>,
}

/// The helper processes that produce an orphan.
#[derive(Debug, Subcommand)]
enum Role {
    /// Start an orphan and exit immediately
    Parent { pid_file: std::path::PathBuf, lives: u64 },
    /// Keep running in a separate process group
    Orphan { pid_file: std::path::PathBuf, lives: u64 },
}

fn main() -> Result<ExitCode> {
    let CommandLine { misbehavior, role } = CommandLine::parse();
    match role {
        None => {}
        Some(Role::Parent { pid_file, lives }) => {
            start_helper("orphan", &pid_file, lives)?;
            return Ok(ExitCode::SUCCESS);
        }
        Some(Role::Orphan { pid_file, lives }) => return live_as_orphan(&pid_file, lives),
    }
    let terminates = take_terminates()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(misbehave(&misbehavior, terminates))
}

/// Receives SIGTERM on a thread. Imitating etcd's exit needs the default disposition, and a handler
/// could not be removed without `unsafe`.
fn take_terminates() -> Result<mpsc::UnboundedReceiver<()>> {
    let mut terminate = SigSet::empty();
    terminate.add(Signal::SIGTERM);
    terminate.thread_block()?;
    let (sender, receiver) = mpsc::unbounded_channel();
    std::thread::spawn(move || while terminate.wait().is_ok() && sender.send(()).is_ok() {});
    Ok(receiver)
}

async fn misbehave(
    misbehavior: &Misbehavior,
    mut terminate: mpsc::UnboundedReceiver<()>,
) -> Result<ExitCode> {
    let began = Instant::now();
    record(misbehavior, &format!("started {}", std::process::id()))?;
    leave_orphans(misbehavior)?;
    let hung_forever = hangs_once(misbehavior)?;
    let exits_at = misbehavior.exit_after.map(|after| began + Duration::from_millis(after));

    let listener = match &misbehavior.health_socket {
        Some(path) => {
            drop(std::fs::remove_file(path));
            Some(UnixListener::bind(path).with_context(|| path.display().to_string())?)
        }
        None => None,
    };

    let health = async {
        let Some(listener) = listener else { return std::future::pending().await };
        let state = || {
            let hung = hung_forever || misbehavior.hung_by.as_ref().is_some_and(|path| path.exists());
            let ready = misbehavior.ready_by.as_ref().is_none_or(|path| path.exists());
            (!hung).then_some(if ready { "ready" } else { "unready" })
        };
        serve(listener, state).await
    };
    tokio::pin!(health);

    let mut terminated_at = None;
    let mut terminates = 0;
    loop {
        tokio::select! {
            result = &mut health => result.context("the health socket")?,
            Some(()) = terminate.recv() => {
                terminates += 1;
                record(misbehavior, &format!("SIGTERM {terminates}"))?;
                if !misbehavior.ignore_terminate {
                    terminated_at.get_or_insert_with(Instant::now);
                }
            }
            () = drain(misbehavior, terminated_at.unwrap_or(began)), if terminated_at.is_some() => {
                record(misbehavior, "drained")?;
                if misbehavior.drain_by_signal {
                    return die_by(Signal::SIGTERM as i32);
                }
                return Ok(exit_code(misbehavior.drain_exit_code));
            }
            () = sleep_until(exits_at.unwrap_or(began)), if exits_at.is_some() => {
                return match misbehavior.die_by {
                    Some(signal) => die_by(signal),
                    None => Ok(exit_code(misbehavior.exit_code)),
                };
            }
        }
    }
}

/// Cancel-safe.
async fn drain(misbehavior: &Misbehavior, terminated_at: Instant) {
    sleep_until(terminated_at + Duration::from_millis(misbehavior.drain)).await;
    if let Some(path) = &misbehavior.drained_by {
        until_exists(path, &Silent).await;
    }
}

fn hangs_once(misbehavior: &Misbehavior) -> Result<bool> {
    let Some(path) = misbehavior.hang_once.as_ref().filter(|path| !path.exists()) else { return Ok(false) };
    append(path, "hung once")?;
    Ok(true)
}

fn leave_orphans(misbehavior: &Misbehavior) -> Result<()> {
    if let Some(pid_file) = &misbehavior.orphan {
        start_helper("parent", pid_file, 3_600_000)?;
    }
    for _ in 0..misbehavior.short_orphans {
        start_helper("parent", Path::new("/dev/null"), 0)?;
    }
    Ok(())
}

fn start_helper(role: &str, pid_file: &Path, lives: u64) -> Result<()> {
    let mut child = Command::new(std::env::current_exe()?)
        .arg(role)
        .arg(pid_file)
        .arg(lives.to_string())
        .stdin(Stdio::null())
        .process_group(0)
        .spawn()
        .context("cannot start a helper process")?;
    if role == "parent" {
        child.wait()?;
    }
    Ok(())
}

fn live_as_orphan(pid_file: &Path, lives: u64) -> Result<ExitCode> {
    let mut ignored = SigSet::empty();
    ignored.add(Signal::SIGTERM);
    ignored.thread_block()?;
    append(pid_file, &std::process::id().to_string())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    runtime.block_on(async { sleep(Duration::from_millis(lives)).await });
    Ok(ExitCode::SUCCESS)
}

fn die_by(signal: i32) -> Result<ExitCode> {
    let signal = Signal::try_from(signal)?;
    // Do not leave core files in the working directory.
    nix::sys::resource::setrlimit(nix::sys::resource::Resource::RLIMIT_CORE, 0, 0)?;
    SigSet::all().thread_unblock()?;
    raise(signal)?;
    bail!("{signal} did not terminate the process")
}

fn exit_code(code: i32) -> ExitCode {
    ExitCode::from(code.to_le_bytes()[0])
}

fn record(misbehavior: &Misbehavior, line: &str) -> Result<()> {
    misbehavior.record.as_deref().map_or(Ok(()), |path| append(path, line))
}

fn append(path: &Path, line: &str) -> Result<()> {
    let mut file = OpenOptions::new().append(true).create(true).open(path)?;
    // Use a single write, so that a reader never sees a partial line.
    file.write_all(format!("{line}\n").as_bytes()).with_context(|| path.display().to_string())
}
