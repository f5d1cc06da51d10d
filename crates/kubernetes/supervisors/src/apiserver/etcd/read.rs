//! Checks etcd with a linearizable read. An open port or a responding member does not prove a
//! quorum.
//!
//! An external etcd may be kine, so send it only the kinds of request that kube-apiserver sends
//! (`docs/design/etcd.md#kine`).

use std::cell::Cell;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use base_status::StatusRegistry;
use base_wait::{CheckResult, Condition};
use etcd_api::{
    ConnectError, MemberClient, describe_error, etcd_client, etcd_client_for_address,
    etcd_client_for_address_without_timeout, etcd_client_without_timeout, probe_read,
};
use etcd_client::{Compare, CompareOp, GetOptions, PutOptions, Txn, TxnOp};
use etcd_planner::stored::KeySpace;
use etcd_proxy::ProxyHandle;
use net::tls::TlsFiles;
use tokio::task::{JoinError, JoinSet, spawn_local};
use tokio_util::task::AbortOnDropHandle;

use crate::apiserver::etcd::denial::{self, Denial};

/// How often an etcd without a proxy is checked for a denial.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The ID of an etcd cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EtcdCluster(pub(crate) u64);

impl EtcdCluster {
    /// Every kine reports this ID.
    pub(crate) const KINE: Self = Self(0);
}

/// A failed request to etcd.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EtcdError {
    #[error("{}", base_telemetry::error_chain(.0))]
    Client(#[from] ConnectError),
    #[error("{}", describe_error(.0))]
    Request(#[from] etcd_client::Error),
    #[error("etcd's response has no header")]
    NoHeader,
    #[error(transparent)]
    NoMember(#[from] NoMemberResponds),
    #[error(
        "etcd.external.prefix is not known to hold this control plane's data; see the API servers' status"
    )]
    NotOwned,
    #[error(
        "etcd's list of the keys from {0} is out of order, or differs from its count. If this lasts with \
         kine, check its log, and delete objects that have control characters in their names"
    )]
    Inconsistent(String),
}

impl EtcdError {
    /// Returns the denial that has caused this error, if any.
    pub(crate) fn denial(&self) -> Option<Denial> {
        match self {
            Self::Request(error) => Denial::of(error),
            Self::NoMember(error) => error.denial(),
            _ => None,
        }
    }
}

/// The read has failed at every endpoint. The message lists all failures.
#[derive(Debug, thiserror::Error)]
#[error("{}", list_failures(.0))]
pub(crate) struct NoMemberResponds(Vec<FailedRead>);

impl NoMemberResponds {
    /// Returns the denial of any endpoint. The other members may be down.
    pub(crate) fn denial(&self) -> Option<Denial> {
        self.0.iter().find_map(|failure| match failure {
            FailedRead::Request { cause, .. } => cause.denial(),
            FailedRead::Task(_) => None,
        })
    }
}

#[derive(Debug, thiserror::Error)]
enum FailedRead {
    #[error("{endpoint}: {cause}")]
    Request { endpoint: String, cause: Box<EtcdError> },
    #[error(transparent)]
    Task(JoinError),
}

/// Joins the failures in sorted order, so that the status does not change with the order of the
/// responses.
fn list_failures(failures: &[FailedRead]) -> String {
    let mut messages: Vec<String> = failures.iter().map(ToString::to_string).collect();
    messages.sort();
    messages.join("; ")
}

/// etcd, as the API server's supervisor reaches it. It connects to the members itself, because the proxy
/// would hold its requests instead of naming their error.
#[derive(Debug, Clone)]
pub(crate) struct EtcdQuorum {
    pub(crate) endpoints: Vec<String>,
    /// The child's proxy. An adopted API server has none.
    pub(crate) proxy: Option<ProxyHandle>,
    /// The address for status messages.
    pub(crate) display_name: String,
    pub(crate) files: TlsFiles,
    /// The start of all keys that the supervisor may use. Either it ends with a slash, or it is empty
    /// because the whole etcd belongs to this control plane.
    pub(crate) prefix: String,
}

impl EtcdQuorum {
    /// Returns one of the supervisor's own keys. It cannot collide with a custom resource, because
    /// the name of a custom API group has a dot.
    pub(crate) fn key(&self, name: &str) -> String {
        format!("{}pilothouse/{name}", self.prefix)
    }

    /// Returns where the objects are stored. `arguments` are the operator's arguments for kube-apiserver.
    pub(crate) fn key_space(&self, arguments: &[String]) -> KeySpace {
        if self.prefix.is_empty() {
            KeySpace::new(&supervisor_flags::etcd_prefix(arguments))
        } else {
            KeySpace::new(&self.prefix)
        }
    }

    /// Returns whether etcd is known to have only one member, which is away while its Pod is replaced.
    pub(crate) fn is_single_member(&self) -> bool {
        self.proxy.as_ref().is_some_and(ProxyHandle::is_single_member)
    }

    /// Returns the member that the proxy prefers, and the name in its certificate.
    fn preferred_member(&self) -> Option<(SocketAddr, String)> {
        self.proxy.as_ref()?.serving_member()
    }

    /// Returns the only endpoint, or else the first that responds. A client with all endpoints would
    /// also use members that are down.
    async fn working_endpoints(&self) -> Result<Vec<String>, EtcdError> {
        if self.endpoints.len() == 1 {
            return Ok(self.endpoints.clone());
        }
        let (endpoint, _cluster) = self.first_response().await?;
        Ok(vec![endpoint])
    }

    pub(crate) async fn client(&self) -> Result<etcd_client::Client, EtcdError> {
        Ok(match self.preferred_member() {
            Some((address, name)) => etcd_client_for_address(&name, address, &self.files).await?,
            None => etcd_client(&self.working_endpoints().await?, &self.files).await?,
        })
    }

    /// Like [`Self::client`], for requests that may take long.
    pub(crate) async fn client_without_timeout(&self) -> Result<etcd_client::Client, EtcdError> {
        Ok(match self.preferred_member() {
            Some((address, name)) => {
                etcd_client_for_address_without_timeout(&name, address, &self.files).await?
            }
            None => etcd_client_without_timeout(&self.working_endpoints().await?, &self.files).await?,
        })
    }

    /// Names the largest resources for the memory warning. Returns `None` if a request fails, or if
    /// etcd is external: the scan reads all keys, which may belong to other control planes.
    pub(crate) async fn largest_resources(&self) -> Option<String> {
        if !self.prefix.is_empty() {
            return None;
        }
        let (address, name) = self.preferred_member()?;
        let client = MemberClient::at_address(&name, address, &self.files).await.ok()?;
        Box::pin(client.largest_resources()).await.ok().flatten()
    }

    pub(crate) async fn read(&self) -> Result<EtcdCluster, EtcdError> {
        let Some((address, name)) = self.preferred_member() else {
            return Ok(self.first_response().await?.1);
        };
        linearizable_read(&mut etcd_client_for_address(&name, address, &self.files).await?, &self.prefix)
            .await
    }

    /// Reads from all endpoints and returns the first success. Clients are new each time, because
    /// certificates may have been renewed.
    pub(crate) async fn first_response(&self) -> Result<(String, EtcdCluster), NoMemberResponds> {
        let mut reads = JoinSet::new();
        for endpoint in &self.endpoints {
            let endpoint = endpoint.clone();
            let files = self.files.clone();
            let prefix = self.prefix.clone();
            reads.spawn(async move {
                match read_from(&endpoint, &files, &prefix).await {
                    Ok(cluster) => Ok((endpoint, cluster)),
                    Err(cause) => Err(FailedRead::Request { endpoint, cause: Box::new(cause) }),
                }
            });
        }

        let mut failures = Vec::new();
        while let Some(finished) = reads.join_next().await {
            match finished {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(failure)) => failures.push(failure),
                Err(error) => failures.push(FailedRead::Task(error)),
            }
        }
        Err(NoMemberResponds(failures))
    }

    /// Reports a denial until the handle is dropped. Must be called in a `LocalSet`, and only if there is no
    /// proxy.
    pub(crate) fn monitor(self, registry: StatusRegistry) -> AbortOnDropHandle<()> {
        AbortOnDropHandle::new(spawn_local(async move {
            let reader = EtcdReader::default();
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let denied = reader.read(&self).await.err().and_then(|error| error.denial());
                registry.failure(denial::CHECK, denied.map(|it| it.problem(&self.prefix)));
            }
        }))
    }
}

/// Sends repeated reads. A handshake costs far more than a read, so a client is kept until it fails.
#[derive(Default)]
pub(crate) struct EtcdReader(Cell<Option<etcd_client::Client>>);

impl EtcdReader {
    pub(crate) async fn read(&self, etcd: &EtcdQuorum) -> Result<EtcdCluster, EtcdError> {
        let mut client = match self.0.take() {
            Some(client) => client,
            None => etcd.client().await?,
        };
        let cluster = linearizable_read(&mut client, &etcd.prefix).await?;
        self.0.set(Some(client));
        Ok(cluster)
    }
}

impl fmt::Debug for EtcdReader {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("EtcdReader")
    }
}

async fn read_from(endpoint: &str, files: &TlsFiles, prefix: &str) -> Result<EtcdCluster, EtcdError> {
    let mut client = etcd_client(&[endpoint.to_owned()], files).await?;
    linearizable_read(&mut client, prefix).await
}

/// Returns a transaction that writes `key` if it last changed at `revision`. A missing key has revision 0.
pub(crate) fn put_if_unchanged(key: &str, revision: i64, value: &str, options: Option<PutOptions>) -> Txn {
    Txn::new()
        .when([Compare::mod_revision(key, CompareOp::Equal, revision)])
        .and_then([TxnOp::put(key, value, options)])
        // kine recognizes an update by this read.
        .or_else([TxnOp::get(key, None)])
}

/// Returns the key that a probe reads. It need not exist, because etcd confirms the quorum first.
pub(crate) fn probe_key(prefix: &str) -> String {
    format!("{prefix}pilothouse/linearizable-read")
}

async fn linearizable_read(client: &mut etcd_client::Client, prefix: &str) -> Result<EtcdCluster, EtcdError> {
    let response = probe_read(client, &probe_key(prefix), GetOptions::new()).await?;
    Ok(EtcdCluster(response.header().ok_or(EtcdError::NoHeader)?.cluster_id()))
}

impl Condition for EtcdQuorum {
    type Output = EtcdCluster;

    fn awaits(&self) -> String {
        format!("a linearizable read from etcd at {}", self.display_name)
    }

    async fn check(&mut self) -> CheckResult<EtcdCluster> {
        if let Some(why) = self.proxy.as_mut().and_then(|it| it.watch.skip_if_unavailable()) {
            return CheckResult::NotYet(why);
        }
        match self.read().await {
            Ok(cluster) => CheckResult::Met(cluster),
            Err(error) => CheckResult::NotYet(error.to_string()),
        }
    }

    async fn changed(&mut self) {
        match &mut self.proxy {
            Some(proxy) => proxy.watch.changed().await,
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn errors_have_the_same_wording_as_in_the_etcd_supervisor() {
        // This port is closed.
        let client = etcd_client::Client::connect(["http://127.0.0.1:1"], None);
        let error = linearizable_read(&mut client.await.unwrap(), "").await.unwrap_err();
        assert_eq!(error.to_string(), "Unavailable: Connection refused (os error 111)");
    }
}
