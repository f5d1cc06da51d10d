//! The `main` function of every supervisor and service, with the subcommands `run` and `install`.

use std::future::Future;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use base_names::Component;
use base_process::{InstalledSignals, Signals};
use base_telemetry::error_chain;
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use supervisor_lifecycle::{EXIT_CODE_CONFIG, EXIT_CODE_INTERRUPTED, Supervised};
use tokio::task::LocalSet;
use tokio_util::sync::CancellationToken;

use crate::Credentials;
use crate::arguments::{CommonArguments, SupervisionArguments};
use crate::context::Context;
use crate::error::RuntimeError;
use crate::run::{run_service, run_supervisor};

/// Time that blocking threads get at exit. Long enough to write a small file.
const THREAD_SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(200);

/// A component with an upstream child process. Implemented by the flags of its supervisor.
pub trait SupervisedComponent: Args {
    /// The component.
    const COMPONENT: Component;
    /// The first line of `--help`.
    const ABOUT: &'static str;
    /// The component-specific hooks that the lifecycle calls.
    type Supervised: Supervised;

    /// Returns the certificates, keys and trust bundles that the component needs.
    fn credentials(&self) -> Credentials;

    /// Returns the default timeouts and the exit statuses that count as clean.
    fn policy(&self) -> supervisor_lifecycle::Configuration;

    /// Creates the lifecycle hooks. The certificates may not exist yet.
    fn supervised(self, context: Context) -> Result<Self::Supervised, RuntimeError>;
}

/// A Pilothouse service without a child process. Implemented by the flags of its binary.
pub trait Service: Args {
    /// The component.
    const COMPONENT: Component;
    /// The first line of `--help`.
    const ABOUT: &'static str;

    /// Returns the certificates, keys and trust bundles that the service needs.
    fn credentials(&self) -> Credentials;

    /// Runs until `stop` is canceled. The certificates exist. An error terminates the process.
    fn serve(
        self,
        context: Context,
        stop: CancellationToken,
    ) -> impl Future<Output = Result<(), RuntimeError>>;
}

/// One-shot subcommands that a binary has in addition to `run` and `install`.
pub trait ExtraCommand: Subcommand {
    /// Runs the subcommand and returns the exit code. A shutdown signal drops the future.
    fn execute(self) -> impl Future<Output = Result<u8, FatalError>>;
}

/// An error that terminates the process with exit code 78.
pub type FatalError = Box<dyn std::error::Error + Send + Sync>;

/// The [`ExtraCommand`] of a binary that has none.
#[derive(Debug, Subcommand)]
pub enum NoExtraCommand {}

impl ExtraCommand for NoExtraCommand {
    async fn execute(self) -> Result<u8, FatalError> {
        match self {}
    }
}

#[derive(Debug, Parser)]
#[command(version = base_telemetry::VERSION, arg_required_else_help = true)]
struct CommandLine<R: Args, C: Subcommand> {
    #[command(subcommand)]
    action: Action<R, C>,
}

#[derive(Debug, Subcommand)]
enum Action<R: Args, C: Subcommand> {
    /// Run the component until SIGTERM or SIGINT
    Run(Box<R>),
    /// Copy this binary into DIR, so that an init container can add it to an unmodified image
    Install {
        /// Destination directory
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    #[command(flatten)]
    Extra(C),
}

#[derive(Debug, Args)]
struct SupervisorRun<A: Args> {
    #[command(flatten)]
    component: A,
    #[command(flatten)]
    common: CommonArguments,
    #[command(flatten)]
    supervision: SupervisionArguments,
}

#[derive(Debug, Args)]
struct ServiceRun<A: Args> {
    #[command(flatten)]
    component: A,
    #[command(flatten)]
    common: CommonArguments,
}

/// Runs a supervisor. Call this from `main`.
#[must_use]
pub fn supervisor_main<A: SupervisedComponent>() -> ExitCode {
    supervisor_main_with::<A, NoExtraCommand>()
}

/// Runs a supervisor that has extra subcommands. Call this from `main`.
#[must_use]
pub fn supervisor_main_with<A: SupervisedComponent, C: ExtraCommand>() -> ExitCode {
    process_main::<SupervisorRun<A>, C, _, _>(A::COMPONENT, A::ABOUT, async |run, signals| {
        // Unboxed, this future exceeds the compiler's limit for type layouts.
        Box::pin(run_supervisor(run.component, run.common, run.supervision, signals)).await
    })
}

/// Runs a service. Call this from `main`.
#[must_use]
pub fn service_main<A: Service>() -> ExitCode {
    service_main_with::<A, NoExtraCommand>()
}

/// Runs a service that has extra subcommands. Call this from `main`.
#[must_use]
pub fn service_main_with<A: Service, C: ExtraCommand>() -> ExitCode {
    process_main::<ServiceRun<A>, C, _, _>(A::COMPONENT, A::ABOUT, async |run, signals| {
        Box::pin(run_service(run.component, run.common, signals)).await
    })
}

/// Runs a binary that does not use the common flags. `run` returns the exit code.
pub fn process_main<R, C, E, F>(component: Component, about: &'static str, run: F) -> ExitCode
where
    R: Args,
    C: ExtraCommand,
    E: From<RuntimeError> + Into<FatalError>,
    F: AsyncFnOnce(R, Signals) -> Result<u8, E>,
{
    // First, because PID 1 has no default handlers and would lose a signal during flag parsing.
    let signals = match InstalledSignals::install() {
        Ok(signals) => signals,
        Err(error) => return report_fatal(component, &error),
    };
    let command = CommandLine::<R, C>::command().name(component.supervisor()).about(about);
    let matches = command.try_get_matches();
    let parsed = matches.and_then(|matches| CommandLine::<R, C>::from_arg_matches(&matches));
    let action = match parsed {
        Ok(line) => line.action,
        Err(error) => {
            // clap prints help and version to stdout with code 0, and errors to stderr with code 2.
            let _ignored = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    match action {
        Action::Install { directory } => {
            match base_fs::install_running_binary(&directory, component.supervisor()) {
                Ok(_path) => ExitCode::SUCCESS,
                Err(error) => report_fatal(component, &error),
            }
        }
        Action::Run(arguments) => {
            net_tls::install_provider();
            match block_on(signals, async |signals| run(*arguments, signals).await) {
                Ok(code) => ExitCode::from(code),
                Err(error) => report_fatal(component, error.into().as_ref()),
            }
        }
        Action::Extra(command) => {
            net_tls::install_provider();
            match block_on(signals, async |signals| execute(command, signals).await) {
                Ok(code) => ExitCode::from(code),
                Err(error) => report_fatal(component, error.as_ref()),
            }
        }
    }
}

async fn execute<C: ExtraCommand>(command: C, signals: Signals) -> Result<u8, FatalError> {
    tokio::select! {
        biased;
        _signal = signals.stop_requested() => Ok(EXIT_CODE_INTERRUPTED),
        result = command.execute() => result,
    }
}

/// Runs `run` on a single-threaded runtime. A child's parent-death signal is tied to the thread
/// that spawned it, and threads cost memory.
pub fn block_on<T, E, F>(signals: InstalledSignals, run: F) -> Result<T, E>
where
    E: From<RuntimeError>,
    F: AsyncFnOnce(Signals) -> Result<T, E>,
{
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(RuntimeError::Process)?;
    let result = LocalSet::new().block_on(&runtime, async move {
        let signals = signals.listen().map_err(RuntimeError::Signals)?;
        run(signals).await
    });
    // A thread that is blocked on a disk or on DNS must not delay the exit.
    runtime.shutdown_timeout(THREAD_SHUTDOWN_TIMEOUT);
    result
}

/// Reports a fatal error to the log, or to stderr if logging is not set up.
fn report_fatal(component: Component, error: &dyn std::error::Error) -> ExitCode {
    let chain = error_chain(error);
    if tracing::enabled!(tracing::Level::ERROR) {
        tracing::error!(error = chain, "fatal error");
    } else {
        base_telemetry::print_stderr(&format!("{}: {chain}", component.supervisor()));
    }
    ExitCode::from(EXIT_CODE_CONFIG)
}
