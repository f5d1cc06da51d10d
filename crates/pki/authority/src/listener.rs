//! Serves the signing API on a listener, in both environments.

use std::net::SocketAddr;

use base_status::{READY, State, StatusRegistry};
use base_wait::job::TICK;
use net::health::HealthClientError;
use net::http::Limits;
use net::management_api::ManagementError;
use time::OffsetDateTime;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::authn::Authenticator;
use crate::directory_store::{PublishError, StateError};
use crate::service::SigningService;
use crate::serving_certificate::{ServingCertificate, ServingCertificateError};

/// The certificate-authority cannot start.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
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
    #[error(
        "cannot listen on {address}; free the port, correct listenAddress, or in a custom chart change \
         instance.ports.secure"
    )]
    Listen {
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
}

/// Serves the API until `stop` is canceled, and renews the serving certificate.
pub(crate) async fn serve_api<I: Authenticator + 'static>(
    listener: TcpListener,
    service: SigningService<I>,
    mut certificate: ServingCertificate,
    address: SocketAddr,
    registry: StatusRegistry,
    stop: CancellationToken,
) {
    let handler = move |request| service.clone().handle(request);
    let serving = net::http::serve(listener, Some(certificate.source()), Limits::default(), handler, stop);
    tracing::info!("serving on https://{address}");
    registry.enter(State::Running, READY);

    let renewing = async {
        loop {
            certificate.renew_if_due(OffsetDateTime::now_utc());
            registry.next_check(TICK).await;
        }
    };
    tokio::select! {
        () = serving => {}
        () = renewing => {}
    }
}
