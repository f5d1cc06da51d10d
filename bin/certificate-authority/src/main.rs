//! The certificate-authority binary. Parses the command line and runs `pki-authority`.

mod args;

use std::io::Write as _;
use std::process::ExitCode;

use anyhow::Context as _;
use args::{ABOUT, Extra, InCluster, Inspect, Local, Output, Run};
use base_names::{Component, ReleaseObjects};
use base_process::Signals;
use net_health::{HealthServer, State, StatusRegistry};
use net_management_api::ManagementArguments;
use pki_authority::{
    Directories, Environment, Lifetimes, ReleaseSettings, RotationSettings, ServerSettings,
    TokenVerification, inspect, serve,
};
use pki_certificates::{DesiredKeys, NamingSettings};
use supervisor_runtime::{ExtraCommand, FatalError, process_main};
use tokio_util::sync::CancellationToken;

/// The exit code of `inspect` if a certificate cannot be read.
const EXIT_PROBLEMS: u8 = 1;

fn main() -> ExitCode {
    process_main::<Run, Extra, anyhow::Error, _>(Component::CertificateAuthority, ABOUT, run)
}

async fn run(arguments: Run, signals: Signals) -> anyhow::Result<u8> {
    arguments.logs.install()?;
    let instance = match &arguments.instance_name {
        Some(name) => name.to_string(),
        None => {
            nix::unistd::gethostname().context("cannot read the hostname")?.to_string_lossy().into_owned()
        }
    };
    let registry = StatusRegistry::new(&instance, Component::CertificateAuthority, base_telemetry::VERSION);
    let stop = CancellationToken::new();
    let health_address = arguments.health_address;
    let settings = settings(arguments, &instance)?;
    let health = HealthServer::bind(health_address).await?;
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

fn settings(arguments: Run, instance: &str) -> anyhow::Result<ServerSettings> {
    let lifetimes =
        Lifetimes::parse(arguments.lifetime.iter().map(String::as_str)).context("invalid --lifetime")?;
    let key_source = arguments.release.key_source(&arguments.service_subnet);
    Ok(ServerSettings {
        backup_recipients: arguments.backup_recipient,
        instance: instance.to_owned(),
        listen_address: arguments.listen_address,
        naming: NamingSettings {
            service_subnets: arguments.service_subnet,
            cluster_domain: arguments.cluster_domain.to_string(),
            extra_names: arguments.certificate_name,
            konnectivity_names: arguments.konnectivity_name,
        },
        lifetimes,
        rotation: RotationSettings {
            desired: DesiredKeys {
                service_account_key: arguments.rotation.service_account_key,
                encryption_key: arguments.rotation.encryption_key,
                certificate_authorities: arguments.rotation.certificate_authorities,
                admin_kubeconfig: arguments.rotation.admin_kubeconfig,
            },
            token_algorithm: arguments.rotation.service_account_algorithm,
            token_notice: arguments.rotation.service_account_key_notice,
            token_overlap: arguments.rotation.service_account_key_overlap,
            authority_overlap: arguments.rotation.certificate_authority_overlap,
            wait_for_nodes: arguments.rotation.wait_for_nodes,
        },
        environment: environment(arguments.directories, arguments.release, arguments.management, key_source)?,
    })
}

fn environment(
    directories: Local,
    release: InCluster,
    management: ManagementArguments,
    key_source: Option<pki_authority::KeySource>,
) -> anyhow::Result<Environment> {
    if let (Some(name), Some(pod_uid)) = (release.release, release.pod_uid) {
        return Ok(Environment::Release(Box::new(ReleaseSettings {
            objects: ReleaseObjects::of(name),
            management,
            pod_uid,
            keep_state: release.keep_state,
            key_source,
            token_verification: if release.token_review {
                TokenVerification::TokenReview
            } else {
                TokenVerification::PublishedKeys
            },
            metrics_client: release.metrics_client,
            external_addresses: release.external_address,
            service_port: release.service_port,
            konnectivity_service: release.konnectivity_service,
        })));
    }
    match (directories.state_directory, directories.callers_directory, directories.publish_directory) {
        (Some(state), Some(callers), Some(publish)) => Ok(Environment::Directories(Directories {
            state,
            callers,
            publish,
            desired_keys: directories.desired_keys_file,
            instances: directories.planned_instances,
            kubeconfig: directories.kubeconfig,
            version_record: directories.version_record,
        })),
        // clap rejects all other combinations.
        _ => anyhow::bail!("set --release and --pod-uid, or the state, callers and publish directories"),
    }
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
