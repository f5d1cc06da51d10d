//! Starts the certificate-authority and runs its tasks until shutdown.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use net_health::{HealthClientError, State, StatusRegistry};
use net_http::Limits;
use net_management_api::ManagementError;
use pki_authn::{Authenticator, EmbeddedCallers};
use pki_certificates::{NamingSettings, SubjectAltName};
use time::OffsetDateTime;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::backup::{Bundler, VersionRecord};
use crate::directory_store::{PublishError, StateError, publish_bundles};
use crate::in_cluster::{ReleaseSettings, serve_release};
use crate::keys::{AuthorityKeys, Origin};
use crate::lifetimes::Lifetimes;
use crate::rotation::{LocalBackend, PlannedInstance, RotationSettings, Rotations};
use crate::service::SigningService;
use crate::serving_certificate::{ServingCertificate, ServingCertificateError};
use crate::signer::Signer;

/// How often the serving certificate, the published bundles and readiness are checked. Readiness
/// becomes stale after 2 s.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Settings of the certificate-authority.
#[derive(Debug, Clone)]
pub struct ServerSettings {
    /// The instance name.
    pub instance: String,
    /// Where the certificate-authority runs.
    pub environment: Environment,
    /// The address of the HTTPS API.
    pub listen_address: SocketAddr,
    /// The names in API server certificates.
    pub naming: NamingSettings,
    /// Certificate lifetimes.
    pub lifetimes: Lifetimes,
    /// Rotation of shared keys and CAs.
    pub rotation: RotationSettings,
    /// The keys to which key bundles are encrypted. Empty if backups are not configured.
    pub backup_recipients: Vec<pki_age::Recipient>,
}

/// Determines where keys are stored, how callers authenticate and where bundles are published.
#[derive(Debug, Clone)]
pub enum Environment {
    /// On one machine.
    Directories(Directories),
    /// In a management cluster.
    Release(Box<ReleaseSettings>),
}

/// The directories of a control plane on one machine.
#[derive(Debug, Clone)]
pub struct Directories {
    /// Directory of CA keys and shared keys (0700).
    pub state: PathBuf,
    /// Directory of the caller registry (0700).
    pub callers: PathBuf,
    /// Directory for trust bundles.
    pub publish: PathBuf,
    /// File with the requested key numbers.
    pub desired_keys: Option<PathBuf>,
    /// The instances that must confirm each rotation stage.
    pub instances: Vec<PlannedInstance>,
    /// The admin kubeconfig, which must be updated in each stage of a CA rotation.
    pub kubeconfig: Option<PathBuf>,
    /// The version record, which key bundles include.
    pub version_record: Option<PathBuf>,
}

/// The certificate-authority cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The CA keys cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// The trust bundles cannot be published.
    #[error(transparent)]
    Publish(#[from] PublishError),
    /// The serving certificate cannot be issued.
    #[error(transparent)]
    ServingCertificate(#[from] ServingCertificateError),
    /// The client for polling instances cannot be created.
    #[error(transparent)]
    Health(#[from] HealthClientError),
    /// The settings for the management API are invalid.
    #[error(transparent)]
    Management(#[from] ManagementError),
    /// The address is in use or not local.
    #[error("cannot listen on {address}; set --listen-address to a free local address")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

/// Binds the listen address and serves until `stop` is canceled. Runs on the calling thread.
pub async fn serve(
    settings: ServerSettings,
    registry: StatusRegistry,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    let address = settings.listen_address;
    let listener =
        TcpListener::bind(address).await.map_err(|source| ServeError::Listen { address, source })?;
    // Report the actual port if port 0 was requested.
    let listen_address = listener.local_addr().unwrap_or(address);
    serve_on(listener, ServerSettings { listen_address, ..settings }, registry, stop).await
}

/// Like [`serve`], but with an existing listener.
pub async fn serve_on(
    listener: TcpListener,
    settings: ServerSettings,
    registry: StatusRegistry,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    match settings.environment.clone() {
        Environment::Directories(directories) => {
            serve_directories(listener, settings, directories, registry, stop).await
        }
        // Boxed, because this future is large.
        Environment::Release(release) => {
            Box::pin(serve_release(listener, settings, *release, registry, stop)).await
        }
    }
}

async fn serve_directories(
    listener: TcpListener,
    settings: ServerSettings,
    directories: Directories,
    registry: StatusRegistry,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    let Directories { state, callers, publish, desired_keys, instances, kubeconfig, version_record } =
        &directories;
    let (keys, origin) =
        AuthorityKeys::open_or_create(state, OffsetDateTime::now_utc(), settings.rotation.token_algorithm)?;
    keys.check_published(state, publish)?;
    if origin == Origin::Created {
        tracing::info!(directory = %state.display(), "created the CA keys and shared keys; back up this directory");
    }
    let keys = Rc::new(keys);
    publish_bundles(&keys, publish)?;
    let bundler = Bundler {
        recipients: settings.backup_recipients,
        service_subnets: settings.naming.service_subnets.clone(),
        version_record: version_record.clone().map_or(VersionRecord::Unknown, VersionRecord::File),
    };
    let ca = Rc::new(Signer::new(Rc::clone(&keys), settings.naming, settings.lifetimes));
    let own_names = own_names(settings.listen_address);
    let (instance, now) = (&settings.instance, OffsetDateTime::now_utc());
    let cert = ServingCertificate::new(Rc::clone(&ca), instance, own_names, registry.clone(), now)?;
    let callers = EmbeddedCallers::new(callers);
    let backend = LocalBackend::new(
        state.clone(),
        publish.clone(),
        desired_keys.clone(),
        instances.clone(),
        kubeconfig.clone(),
    )?;
    let idle_reason = serving_reason(settings.listen_address);
    let rotations =
        Rotations::new(Rc::clone(&keys), backend, settings.rotation, registry.clone(), idle_reason);
    let service = SigningService::new(callers, ca, OffsetDateTime::now_utc).with_bundler(bundler);
    let serving = sign(listener, service, cert, settings.listen_address, registry.clone(), stop);
    let publishing = async {
        loop {
            let published = publish_bundles(&keys, publish);
            if let Ok(true) = published {
                tracing::warn!(directory = %publish.display(), "restored modified trust bundles");
            }
            registry.readiness(published.map(drop).map_err(|error| base_telemetry::error_chain(&error)));
            base_wait::next_tick(CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        () = serving => Ok(()),
        never = publishing => never,
        never = rotations.run() => match never {},
    }
}

/// The status reason of a healthy replica.
pub(crate) fn serving_reason(address: SocketAddr) -> String {
    format!("serving on https://{address}")
}

/// Serves the API until `stop` is canceled, and renews the serving certificate.
pub(crate) async fn sign<I: Authenticator + 'static>(
    listener: TcpListener,
    service: SigningService<I>,
    mut cert: ServingCertificate,
    address: SocketAddr,
    registry: StatusRegistry,
    stop: CancellationToken,
) {
    let handler = move |request| service.clone().handle(request);
    let serving = net_http::serve(listener, Some(cert.source()), Limits::default(), handler, stop);
    registry.enter(State::Running, &serving_reason(address));
    let renewing = async {
        loop {
            cert.renew_if_due(OffsetDateTime::now_utc());
            base_wait::next_tick(CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        () = serving => {}
        () = renewing => {}
    }
}

fn own_names(address: SocketAddr) -> Vec<SubjectAltName> {
    // Skip an unspecified address. The certificate always has loopback and the instance name.
    if address.ip().is_unspecified() { Vec::new() } else { vec![SubjectAltName::Ip(address.ip())] }
}
