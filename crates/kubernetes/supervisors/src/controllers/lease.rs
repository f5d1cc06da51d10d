//! Reads a component's leader Lease, and releases it after the holder has exited, so that a standby
//! takes over within seconds.
//!
//! The release is an update of the object that was just read. The components' RBAC roles do not
//! allow patches.

mod holder;
mod hostname;
mod renewal;

use std::cell::RefCell;
use std::time::Duration;

use base_names::timings::LeaseTimings;
pub(crate) use holder::is_held_by_host;
pub(crate) use hostname::own_hostname;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, PostParams};
use net::tls::{Rejection, TlsError, TlsFiles, client_with_read_timeout, kube_cause};
pub(crate) use renewal::RenewalTracker;

use self::holder::released;

/// The length at which a holder's identity is truncated. A real identity has a hostname and a UUID.
/// A tenant can write a longer one.
const MAX_HOLDER_CHARACTERS: usize = 128;
/// Timeout of a read from the API server. With a shorter one, each slow response would cost a new
/// connection. The proxy closes the connection to a dead API server earlier.
const READ_TIMEOUT: Duration = LeaseTimings::UPSTREAM.duration;

/// One component's Lease, accessed with that component's client certificate.
pub(crate) struct LeaderLease {
    server: String,
    server_name: Option<String>,
    files: TlsFiles,
    namespace: &'static str,
    name: &'static str,
    client: RefCell<Option<kube::Client>>,
}

/// The result of a release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReleaseOutcome {
    /// The exited child held the Lease, which is now free.
    Released { holder: String },
    /// Another replica leads.
    HeldByOther { holder: String },
    /// The Lease has no holder.
    Free,
    /// The Lease does not exist.
    Absent,
}

/// A failure to read or release the Lease. `lease` is its namespace and name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LeaseError {
    #[error("cannot create a client for the Lease {lease}")]
    Client { lease: String, source: TlsError },
    #[error("request to the API server at {server} failed for the Lease {lease}")]
    Request { server: String, lease: String, source: Box<dyn std::error::Error + Send + Sync> },
}

impl LeaseError {
    /// Returns the HTTP status with which the API server has rejected the request.
    pub(crate) fn code(&self) -> Option<u16> {
        let Self::Request { source, .. } = self else { return None };
        source.downcast_ref::<Rejection>().map(|it| it.0.code)
    }
}

impl LeaderLease {
    /// If `server_name` is set, the server's certificate is verified for it instead of the URL's
    /// host.
    pub(crate) fn new(
        server: String,
        server_name: Option<String>,
        files: TlsFiles,
        namespace: &'static str,
        name: &'static str,
    ) -> Self {
        Self { server, server_name, files, namespace, name, client: RefCell::new(None) }
    }

    /// Returns the Lease, if it exists.
    pub(crate) async fn read(&self) -> Result<Option<Lease>, LeaseError> {
        self.handle_error(self.api()?.get_opt(self.name).await)
    }

    /// Releases the Lease if a process on `hostname` holds it. The caller must know that this
    /// process has exited. Returns `None` on a conflict, in which case the caller retries.
    pub(crate) async fn release_if_held_by(
        &self,
        hostname: &str,
    ) -> Result<Option<ReleaseOutcome>, LeaseError> {
        let Some(lease) = self.read().await? else {
            return Ok(Some(ReleaseOutcome::Absent));
        };

        let holder = holder_of(&lease).to_owned();
        if holder.is_empty() {
            return Ok(Some(ReleaseOutcome::Free));
        }
        if !is_held_by_host(&holder, hostname) {
            return Ok(Some(ReleaseOutcome::HeldByOther { holder }));
        }

        let is_released = self.release(lease).await?;
        Ok(is_released.then_some(ReleaseOutcome::Released { holder }))
    }

    /// Releases `lease`, whose holder must have exited. Returns false if it has changed since.
    pub(crate) async fn release(&self, mut lease: Lease) -> Result<bool, LeaseError> {
        lease.spec = lease.spec.map(|spec| released(&spec, &MicroTime(Timestamp::now())));
        // The object carries the resourceVersion that was read, so a concurrent write causes a
        // conflict.
        match self.api()?.replace(self.name, &PostParams::default(), &lease).await {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if status.code == 409 || status.code == 404 => Ok(false),
            Err(error) => self.handle_error(Err(error)),
        }
    }

    /// Returns the API for Leases, and creates the client if none is cached.
    fn api(&self) -> Result<Api<Lease>, LeaseError> {
        let mut cached = self.client.borrow_mut();
        let client = if let Some(client) = &*cached {
            client.clone()
        } else {
            let client = client_with_read_timeout(
                &self.server,
                self.server_name.as_deref(),
                &self.files,
                READ_TIMEOUT,
            )
            .map_err(|source| LeaseError::Client { lease: self.describe(), source })?;
            cached.insert(client).clone()
        };
        Ok(Api::namespaced(client, self.namespace))
    }

    /// Converts the error of a request, and drops the client, because its certificate may have been
    /// renewed. A client that was authenticated is kept: on a busy machine, new handshakes would
    /// slow down the starting API server.
    fn handle_error<T>(&self, response: Result<T, kube::Error>) -> Result<T, LeaseError> {
        response.map_err(|source| {
            if !is_authenticated(&source) {
                self.client.borrow_mut().take();
            }
            LeaseError::Request {
                server: self.server.clone(),
                lease: self.describe(),
                source: kube_cause(source),
            }
        })
    }

    fn describe(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}

/// Returns the holder, shortened for the status and the log. Empty if the Lease is free.
pub(crate) fn holder_of(lease: &Lease) -> &str {
    let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or_default();
    holder.char_indices().nth(MAX_HOLDER_CHARACTERS).map_or(holder, |(end, _)| &holder[..end])
}

/// Returns the resource version, or `None` if it is missing or not a number.
pub(crate) fn version_of(lease: &Lease) -> Option<u64> {
    lease.metadata.resource_version.as_ref()?.parse().ok()
}

/// Returns whether the API server authenticated the client. An expired certificate gets 401.
fn is_authenticated(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code != 401)
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    #[test]
    fn an_authenticated_client_is_kept_after_an_error() {
        let responded = |code| kube::Error::Api(Box::new(Status { code, ..Status::default() }));
        assert_eq!([403, 404, 500].map(|code| is_authenticated(&responded(code))), [true; 3]);
        assert!(!is_authenticated(&responded(401)));
        assert!(!is_authenticated(&kube::Error::TlsRequired));
    }
}
