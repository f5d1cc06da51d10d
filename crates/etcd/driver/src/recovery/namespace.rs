//! The member's part of the restore of one namespace: reads from the copy and from the running cluster, and
//! writes to the running cluster (`docs/design/backup.md#one-namespace`).

use etcd_api::in_place::{NamespaceRequest, Source};
use etcd_api::{Entry, EtcdError, MemberClient};
use etcd_planner::stored::KeySpace;
use supervisor_runtime::channel::{Channel, ChannelError};

use crate::cluster::REQUEST_TIMEOUT;

#[derive(Debug, thiserror::Error)]
pub(super) enum NamespaceError {
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
}

/// The two databases of a restore.
pub(super) struct Databases<'a> {
    pub(super) restored: &'a MemberClient,
    pub(super) current: &'a MemberClient,
}

impl Databases<'_> {
    /// Responds to one request, which has come with `data`.
    pub(super) async fn respond(
        &self,
        channel: &mut Channel,
        request: NamespaceRequest,
        data: &[u8],
    ) -> Result<(), NamespaceError> {
        match request {
            NamespaceRequest::Scan { source, prefix, namespace } => {
                let keys = KeySpace::new(&prefix);
                let found = self.of(source).read_namespace(&keys, namespace.as_deref(), data).await?;
                channel.send((), &Entry::encode_all(found)).await?;
            }
            NamespaceRequest::LookUp { source } => {
                let found = self.of(source).look_up(&entries(data)?).await?;
                channel.send((), &Entry::encode_all(found)).await?;
            }
            NamespaceRequest::Room => {
                let status = self.current.status(REQUEST_TIMEOUT).await?;
                let room = status.quota_bytes.map(|quota| quota.saturating_sub(status.used_bytes));
                channel.send(room, &[]).await?;
            }
            NamespaceRequest::Write => {
                let revision = self.current.write_if_unchanged(entries(data)?).await?;
                channel.send(revision, &[]).await?;
            }
        }
        Ok(())
    }

    fn of(&self, source: Source) -> &MemberClient {
        match source {
            Source::Restored => self.restored,
            Source::Current => self.current,
        }
    }
}

fn entries(data: &[u8]) -> Result<Vec<Entry>, ChannelError> {
    Entry::decode_all(data).ok_or(ChannelError::Unexpected)
}
