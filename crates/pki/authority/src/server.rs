//! Starts the certificate-authority and runs its tasks until shutdown.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;

use base_status::StatusRegistry;
use base_wait::job::TICK;
use pki_certificates::SubjectAltName;
use time::OffsetDateTime;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::authn::EmbeddedCallers;
use crate::backup::{Bundler, RecordLocation};
use crate::directory_store::publish_bundles;
use crate::in_cluster::serve_release;
use crate::keys::{AuthorityKeys, Origin};
use crate::listener::{ServeError, serve_api};
use crate::rotation::{LocalBackend, Rotations};
use crate::service::SigningService;
use crate::serving_certificate::ServingCertificate;
use crate::settings::{Directories, Environment, ServerSettings};
use crate::signer::Signer;

/// Binds the listen address and serves until `stop` is canceled. Runs on the calling thread.
pub async fn serve(
    settings: ServerSettings,
    registry: StatusRegistry,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    let address = settings.listen_address;
    let listener = net::listen(address).map_err(|source| ServeError::Listen { address, source })?;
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

/// Serves a control plane on one machine, whose keys and trust bundles are in directories.
async fn serve_directories(
    listener: TcpListener,
    settings: ServerSettings,
    directories: Directories,
    registry: StatusRegistry,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    let Directories {
        state,
        callers,
        publish,
        desired_keys,
        instances,
        kubeconfig,
        version_record,
        settings_record,
    } = &directories;

    let (keys, origin) =
        AuthorityKeys::open_or_create(state, OffsetDateTime::now_utc(), settings.rotation.token_algorithm)?;
    keys.check_published(state, publish)?;
    if origin == Origin::Created {
        tracing::info!(
            directory = %state.display(),
            "created the CA keys and shared keys; back up this directory"
        );
    }

    let keys = Rc::new(keys);
    publish_bundles(&keys, publish)?;
    let bundler = Bundler {
        recipients: settings.backup_recipients,
        version_record: version_record.clone().map_or(RecordLocation::Unknown, RecordLocation::File),
        settings_record: settings_record.clone().map_or(RecordLocation::Unknown, RecordLocation::File),
        last_settings: RefCell::new(None),
    };

    let signer = Rc::new(
        Signer::new(Rc::clone(&keys), settings.naming, settings.lifetimes)
            .with_node_hosts(settings.node_hosts),
    );
    let own_names = own_names(settings.listen_address);
    let now = OffsetDateTime::now_utc();
    let certificate =
        ServingCertificate::new(Rc::clone(&signer), &settings.instance, own_names, registry.clone(), now)?;

    let backend = LocalBackend::new(
        state.clone(),
        publish.clone(),
        desired_keys.clone(),
        instances.clone(),
        kubeconfig.clone(),
    )?;
    let rotations = Rotations::new(Rc::clone(&keys), backend, settings.rotation, registry.clone());

    let authenticator = EmbeddedCallers::new(callers);
    let service = SigningService::new(authenticator, signer, OffsetDateTime::now_utc).with_bundler(bundler);
    let serving = serve_api(listener, service, certificate, settings.listen_address, registry.clone(), stop);
    tokio::select! {
        () = serving => Ok(()),
        never = maintain_bundles(&keys, publish, &registry) => never,
        never = rotations.run() => never,
    }
}

/// Restores the trust bundles in `directory` after an edit. The instance is ready while that works.
async fn maintain_bundles(keys: &AuthorityKeys, directory: &Path, registry: &StatusRegistry) -> ! {
    loop {
        let published = publish_bundles(keys, directory);
        let was_modified = matches!(published, Ok(true));
        if was_modified {
            tracing::warn!(directory = %directory.display(), "restored modified trust bundles");
        }

        registry.readiness(published.map(drop).into());
        registry.next_check(TICK).await;
    }
}

/// The names that the serving certificate needs besides loopback and the instance name: the listen
/// address, unless it is unspecified, such as `0.0.0.0`.
fn own_names(address: SocketAddr) -> Vec<SubjectAltName> {
    if address.ip().is_unspecified() { Vec::new() } else { vec![SubjectAltName::Ip(address.ip())] }
}
