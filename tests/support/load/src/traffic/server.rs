//! Connects to the API server at one or more addresses.
//!
//! Proxy settings are ignored, because a proxy would distort the measurements.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base_fs::FileIdentity;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::connection::Connection;
use super::credentials::Credentials;
use super::failure::{Effect, Failure};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The same HTTP/2 health check as the konnectivity servers: ping after 5 s without traffic, then
/// wait 3 s for the response.
const PING_AFTER: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// An invalid server configuration.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The kubeconfig cannot be read or used.
    #[error("cannot use the kubeconfig {}", path.display())]
    Kubeconfig {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A server address has no port.
    #[error("the server address {address:?} is not HOST:PORT")]
    Address {
        /// The address.
        address: String,
    },
}

/// The API server under test.
#[derive(Clone)]
pub(crate) struct Server {
    kubeconfig: PathBuf,
    addresses: Vec<String>,
    credentials: Arc<Mutex<Arc<Credentials>>>,
}

impl Server {
    /// `addresses` (`HOST:PORT`) replace the kubeconfig's address, but not its TLS server name.
    pub(crate) async fn from_kubeconfig(path: &Path, addresses: &[String]) -> Result<Self, ServerError> {
        net::tls::install_provider();
        let credentials = Credentials::read(path)
            .await
            .map_err(|source| ServerError::Kubeconfig { path: path.to_owned(), source })?;
        for address in addresses {
            if address
                .rsplit_once(':')
                .is_none_or(|(host, port)| host.is_empty() || port.parse::<u16>().is_err())
            {
                return Err(ServerError::Address { address: address.clone() });
            }
        }
        let addresses = if addresses.is_empty() {
            vec![credentials.caller.authority.clone()]
        } else {
            addresses.to_vec()
        };
        let credentials = Arc::new(Mutex::new(Arc::new(credentials)));
        Ok(Self { kubeconfig: path.to_owned(), addresses, credentials })
    }

    /// Returns whether the kubeconfig has been replaced since the connection was opened.
    pub(crate) fn has_stale_credentials(&self, connection: &Connection) -> bool {
        let now = FileIdentity::of(&self.kubeconfig);
        now.is_some() && connection.kubeconfig_identity() != now
    }

    /// Returns the current credentials. Keeps the previous ones if the kubeconfig is unreadable.
    async fn credentials(&self) -> Arc<Credentials> {
        let known = self.known();
        if FileIdentity::of(&self.kubeconfig) == known.caller.file {
            return known;
        }
        let Ok(read) = Credentials::read(&self.kubeconfig).await else { return known };
        let read = Arc::new(read);
        *self.credentials.lock().unwrap_or_else(PoisonError::into_inner) = Arc::clone(&read);
        read
    }

    fn known(&self) -> Arc<Credentials> {
        Arc::clone(&self.credentials.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Makes one connection attempt. `attempt_number` selects the address, modulo the number of
    /// addresses.
    pub(crate) async fn connect(&self, attempt_number: usize) -> Result<Connection, Failure> {
        let address = &self.addresses[attempt_number % self.addresses.len()];
        match timeout(CONNECT_TIMEOUT, self.connect_to(address)).await {
            Ok(outcome) => outcome,
            Err(_elapsed) => {
                let kind = format!("connect: no response within {} s", CONNECT_TIMEOUT.as_secs());
                Err(Failure::new(kind, address, Effect::NotApplied))
            }
        }
    }

    async fn connect_to(&self, address: &str) -> Result<Connection, Failure> {
        let credentials = self.credentials().await;
        let stream = TcpStream::connect(address)
            .await
            .map_err(|error| Failure::connecting(&error.kind().to_string(), &error))?;
        // Nagle's algorithm would add latency to small sequential requests.
        stream.set_nodelay(true).map_err(|error| Failure::connecting("socket", &error))?;
        let stream = credentials
            .tls
            .connect(credentials.name.clone(), stream)
            .await
            .map_err(|error| Failure::connecting(&format!("TLS, {}", error.kind()), &error))?;
        let (sender, driver) = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| Failure::connecting("HTTP/2", &error))?;
        Ok(Connection::new(sender, driver, credentials.caller.clone()))
    }
}
