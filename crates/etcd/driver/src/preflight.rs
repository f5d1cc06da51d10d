//! `etcd-supervisor preflight`, which shows that etcd starts with a Pod's image, flags and limits
//! (`docs/design/etcd.md#preflight`).

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base_names::Component;
use base_process::{ChildExit, Spawn, SpawnError, WaitError};
use base_wait::Silent;
use etcd_api::volume::PREFLIGHT;
use net::health::{HealthClient, HealthClientError};
use supervisor_flags::{ArgumentError, Release, with_etcd_environment};
use supervisor_runtime::config::{ConfigError, ValueArguments};
use supervisor_runtime::lifecycle::LastError;
use supervisor_runtime::load_config;
use supervisor_runtime::probes::preflight::{BinaryError, UpstreamBinary};
use tokio::time::{sleep, timeout};

use crate::cluster::REQUEST_TIMEOUT;

/// The client URL of the empty etcd. It is etcd's default, and is reachable only inside the Pod.
const CLIENT_URL: &str = "http://localhost:2379";
/// How long the empty etcd has to become ready. A new member leads within two election timeouts,
/// and etcd allows at most 50 s for each.
const START_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts an empty etcd, and kills it once it serves.
#[derive(Debug)]
pub struct PreflightCommand {
    /// The supervisor's settings.
    pub values: ValueArguments,
    /// The path of etcd, followed by extra flags for it.
    pub child: Vec<String>,
    /// The file that receives etcd's version after a successful start.
    pub version_file: PathBuf,
}

/// A member would not start with these settings.
#[derive(Debug, thiserror::Error)]
pub enum PreflightError {
    /// The supervisor's settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// An `ETCD_*` variable is not allowed.
    #[error(transparent)]
    Environment(#[from] ArgumentError),
    /// The binary is missing or unsupported, or rejects a flag.
    #[error(transparent)]
    Binary(#[from] BinaryError),
    /// The process cannot be started.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The exit of the process cannot be observed.
    #[error(transparent)]
    Wait(#[from] WaitError),
    /// The HTTP client cannot be created.
    #[error(transparent)]
    Client(#[from] HealthClientError),
    /// etcd has exited with this error.
    #[error("etcd exited: {0}")]
    Exited(String),
    /// A signal has terminated etcd.
    #[error("etcd was killed, probably at its memory limit; raise etcd.resources.limits.memory")]
    Killed,
    /// etcd runs, but does not serve.
    #[error("an empty etcd did not serve within {START_TIMEOUT:?}; check etcd.extraArgs and etcd.resources")]
    Timeout,
    /// The version file cannot be written.
    #[error("cannot write {}", .0.display())]
    VersionFile(PathBuf, #[source] std::io::Error),
}

impl PreflightCommand {
    /// Returns once etcd has served. Its data stays in the subdirectory `preflight` of the data directory.
    #[expect(
        clippy::disallowed_methods,
        reason = "the kubelet mounts the file, so a rename cannot replace it"
    )]
    pub async fn execute(self) -> Result<(), PreflightError> {
        let mut words = self.child.into_iter();
        let program = PathBuf::from(words.next().unwrap_or_default());
        let command_line_flags: Vec<_> = words.collect();
        let config = load_config(Component::Etcd, &self.values, &command_line_flags)?;
        let extra = [config.child_arguments(Component::Etcd), command_line_flags].concat();
        config.validate_arguments(Component::Etcd, &extra)?;

        let own = [
            format!("--data-dir={}", config.instance.data_directory.join(PREFLIGHT).display()),
            // An HTTPS address in --listen-metrics-urls needs a certificate.
            "--auto-tls".to_owned(),
        ];
        let inherited = base_process::environment_variables();
        let arguments = with_etcd_environment([&own[..], &extra].concat(), &extra, inherited)?.arguments;

        let version = UpstreamBinary::new(program.clone()).validate_etcd(&arguments, &extra, &Silent).await?;
        run_until_ready(&Spawn::new(program).arguments(&arguments)).await?;
        std::fs::write(&self.version_file, Release::from(version).to_string())
            .map_err(|error| PreflightError::VersionFile(self.version_file, error))
    }
}

/// Starts etcd and waits until it is ready. If it exits first, returns the last error in its log.
async fn run_until_ready(etcd: &Spawn) -> Result<(), PreflightError> {
    let client = HealthClient::new(REQUEST_TIMEOUT)?;
    let last_error = Arc::<Mutex<LastError>>::default();
    let observer = Arc::clone(&last_error);
    let (mut process, relay) = etcd.start_observed(move |line: &[u8]| {
        if let Ok(mut last_error) = observer.lock() {
            last_error.observe(line);
        }
    })?;

    let ready = async {
        while !client.is_ready(CLIENT_URL).await {
            sleep(POLL_INTERVAL).await;
        }
    };
    let exit = tokio::select! {
        ready = timeout(START_TIMEOUT, ready) => return ready.map_err(|_elapsed| PreflightError::Timeout),
        exit = process.wait() => exit?,
    };

    relay.finished().await;
    let ChildExit::Exited(code) = exit else { return Err(PreflightError::Killed) };
    let message = last_error.lock().ok().and_then(|it| it.message());
    Err(PreflightError::Exited(message.unwrap_or_else(|| format!("exit code {code}"))))
}
