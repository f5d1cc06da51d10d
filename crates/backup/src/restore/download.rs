//! Streams the base and the folded log into the staging directory.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use base_fs::{FileError, copy_private, create_private_directory, remove_file, write_private};
use bytes::{Buf as _, Bytes};
use etcd_api::staging::{Change, Staging, Summary, timed};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::restore::{Restore, RestoreError};
use crate::store::StoreError;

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
        let next_changes = async || Ok(fold.next().await?.or_else(|| ancestor.take()).map(encode));
        let mut reader = self.store.read_base(&self.plan.timeline.id, base, &self.data_identity);
        let (changes, snapshot) =
            (FileWriter::start(staging.changes()), FileWriter::start(staging.snapshot()));
        let downloaded = tokio::try_join!(
            timed("download the log", changes.append(next_changes)),
            timed("download the base", snapshot.append(async || reader.next().await)),
        );
        // The snapshot comes last, because it marks the directory as complete.
        let changes = changes.close(downloaded.is_ok()).await;
        let snapshot = snapshot.close(downloaded.is_ok() && changes.is_ok()).await;
        downloaded?;
        Ok(changes.and(snapshot)?)
    }
}

fn encode(changes: Vec<crate::store::Change>) -> Bytes {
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

/// Writes a file on another thread.
struct FileWriter {
    sender: mpsc::Sender<Option<Bytes>>,
    thread: JoinHandle<Result<u64, FileError>>,
}

impl FileWriter {
    fn start(path: PathBuf) -> Self {
        let (sender, chunks) = mpsc::channel(QUEUE);
        let mut reader = ChunkReader { chunks, current: Some(Bytes::new()) };
        Self { sender, thread: tokio::task::spawn_blocking(move || copy_private(&path, &mut reader)) }
    }

    /// Appends all chunks from `next`. Stops early if a write fails, which [`Self::close`] reports.
    async fn append(
        &self,
        mut next: impl AsyncFnMut() -> Result<Option<Bytes>, StoreError>,
    ) -> Result<(), StoreError> {
        while let Some(chunk) = next().await? {
            if self.sender.send(Some(chunk)).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Waits for the thread, so that another attempt can follow. The file appears only if `is_complete`.
    async fn close(self, is_complete: bool) -> Result<(), FileError> {
        if is_complete {
            let _has_failed = self.sender.send(None).await;
        }
        drop(self.sender);
        self.thread.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic())).map(drop)
    }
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
