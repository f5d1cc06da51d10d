//! Streams the base and the folded log into the staging directory.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use backup_staging::{Change, Staging, Summary};
use backup_store::StoreError;
use base_fs::{copy_private, create_private_directory, remove_file, write_private};
use bytes::{Buf as _, Bytes};
use tokio::sync::mpsc;

use crate::{Restore, RestoreError};

/// Chunks that may wait for the disk.
const QUEUE: usize = 8;

impl Restore {
    /// Makes one attempt with the current plan.
    pub(crate) async fn stage(&self, volume: &Path) -> Result<(), RestoreError> {
        let (staging, base) = (Staging::on_volume(volume), &self.plan.base);
        create_private_directory(staging.directory())?;
        remove_file(&staging.snapshot())?;
        let summary = Summary {
            revision: base.name.start,
            etcd_version: base.manifest.etcd_version.clone(),
            highest_revision: self.highest_revision,
        };
        // Numbers and strings cannot fail to serialize.
        write_private(&staging.summary(), &serde_json::to_vec(&summary).unwrap_or_default())?;
        let mut fold = self.store.fold(&self.plan, &self.data_identity);
        let mut ancestor = Some(vec![self.ancestor()]);
        write_stream(staging.changes(), async || {
            Ok(fold.next().await?.or_else(|| ancestor.take()).map(encode))
        })
        .await?;
        let mut reader = self.store.read_base(&self.plan.timeline.id, base, &self.data_identity);
        write_stream(staging.snapshot(), async || reader.next().await).await
    }
}

fn encode(changes: Vec<backup_store::Change>) -> Bytes {
    let mut bytes = Vec::new();
    for change in changes {
        // A lease that had expired when it was logged has no positive TTL.
        let ttl = change.lease.map(|lease| lease.ttl.clamp(1, i32::MAX.into()) as u32);
        let change = Change { key: change.key.into(), value: change.value.map(Into::into), ttl };
        // Writing to a Vec fails only for a value of 4 GiB, which a segment cannot hold.
        let _infallible = change.write_to(&mut bytes);
    }
    bytes.into()
}

/// Writes the chunks from `next` to `path`. The file appears only if the stream ends without error.
async fn write_stream(
    path: PathBuf,
    mut next: impl AsyncFnMut() -> Result<Option<Bytes>, StoreError>,
) -> Result<(), RestoreError> {
    let (sender, chunks) = mpsc::channel(QUEUE);
    let mut reader = ChunkReader { chunks, current: Some(Bytes::new()) };
    let writer = tokio::task::spawn_blocking(move || copy_private(&path, &mut reader));
    let send = async move {
        loop {
            let chunk = next().await?;
            let is_end = chunk.is_none();
            // A closed channel means that the writer failed. Its error is reported below.
            if sender.send(chunk).await.is_err() || is_end {
                return Ok::<_, StoreError>(());
            }
        }
    };
    let downloaded = send.await;
    let written = writer.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()));
    downloaded?;
    written?;
    Ok(())
}

/// Reads chunks until `None` arrives. A sender that disappears earlier is an error.
struct ChunkReader {
    chunks: mpsc::Receiver<Option<Bytes>>,
    current: Option<Bytes>,
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.as_ref().is_some_and(Bytes::is_empty) {
            self.current = self.chunks.blocking_recv().ok_or(io::ErrorKind::UnexpectedEof)?;
        }
        self.current.as_mut().map_or(Ok(0), |chunk| chunk.reader().read(buffer))
    }
}
