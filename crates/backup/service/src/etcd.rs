//! A connection to one etcd member.

use std::time::Duration;

use backup_store::Change;
use etcd_client::{Client, GetOptions, ResponseHeader};
use net_tls::TlsFiles;

use crate::error::Error;

/// Longer than an election, which delays linearizable reads.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// etcd splits watch responses at its request size, which is 1.5 MiB unless an operator raises it.
pub(crate) const MAX_RESPONSE_SIZE: usize = 256 << 20;

pub(crate) struct Member {
    pub(crate) client: Client,
    endpoint: String,
    id: u64,
    pub(crate) cluster_id: u64,
    /// The cluster's revision when the connection was made.
    pub(crate) revision: i64,
}

impl Member {
    /// Connects, and checks that the member has a quorum.
    pub(crate) async fn connect(endpoint: &str, files: &TlsFiles) -> Result<Self, Error> {
        let endpoint = endpoint.to_owned();
        let client = net_tls::etcd_client_without_timeout(std::slice::from_ref(&endpoint), files).await?;
        let member = Self { client, endpoint, id: 0, cluster_id: 0, revision: 0 };
        let header = member.read().await?;
        Ok(Self {
            id: header.member_id(),
            cluster_id: header.cluster_id(),
            revision: header.revision(),
            ..member
        })
    }

    /// Returns the cluster's revision. Fails if a Service has moved the connection to another member.
    pub(crate) async fn current_revision(&self) -> Result<i64, Error> {
        let header = self.read().await?;
        if (header.member_id(), header.cluster_id()) == (self.id, self.cluster_id) {
            Ok(header.revision())
        } else {
            Err(self.error("read from etcd", "another member responded"))
        }
    }

    /// Whether etcd's history has no `change` at `revision`. False if that revision is compacted.
    pub(crate) async fn contradicts(&self, revision: i64, change: &Change) -> Result<bool, Error> {
        let mut client = self.client.kv_client().max_decoding_message_size(MAX_RESPONSE_SIZE);
        let read = client.get(change.key.to_vec(), Some(GetOptions::new().with_revision(revision)));
        let response = match self.request("read from etcd", Box::pin(read)).await {
            Err(Error::Etcd { reason, .. }) if reason.contains("has been compacted") => return Ok(false),
            response => response?,
        };
        let found = response.kvs().first().map(|found| (found.mod_revision(), found.value()));
        Ok(found != change.value.as_deref().map(|value| (revision, value)))
    }

    async fn read(&self) -> Result<ResponseHeader, Error> {
        let (mut client, options) = (self.client.kv_client(), GetOptions::new().with_count_only());
        let mut response = self.request("read from etcd", client.get("health", Some(options))).await?;
        response.take_header().ok_or_else(|| self.error("read from etcd", "the response has no header"))
    }

    pub(crate) async fn request<T>(
        &self,
        action: &'static str,
        response: impl Future<Output = Result<T, etcd_client::Error>>,
    ) -> Result<T, Error> {
        self.request_within(REQUEST_TIMEOUT, action, response).await
    }

    pub(crate) async fn request_within<T>(
        &self,
        timeout: Duration,
        action: &'static str,
        response: impl Future<Output = Result<T, etcd_client::Error>>,
    ) -> Result<T, Error> {
        match tokio::time::timeout(timeout, response).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(etcd_client::Error::GRpcStatus(status))) => Err(self.error(action, status.message())),
            Ok(Err(error)) => Err(self.error(action, &error.to_string())),
            Err(_elapsed) => Err(self.error(action, &format!("no response within {timeout:?}"))),
        }
    }

    pub(crate) fn error(&self, action: &'static str, reason: &str) -> Error {
        Error::Etcd { action, endpoint: self.endpoint.clone(), reason: reason.to_owned() }
    }
}
