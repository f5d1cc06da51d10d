//! Streams the base and the folded log, and writes them into the staging directory.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use base_fs::{FileError, copy_private, create_private_directory, remove_file, write_private};
use bytes::{Buf as _, Bytes};
use etcd_api::in_place::Transfer;
use etcd_api::staging::{Change, Staging, Summary, timed};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::restore::{Download, RestoreError};
use crate::store::StoreError;

/// Chunks that may wait for the disk.
const QUEUE: usize = 8;

impl Download {
    fn summary(&self) -> Summary {
        Summary {
            revision: self.plan.base.name.start,
            etcd_version: self.plan.base.manifest.etcd_version.clone(),
            highest_revision: self.highest_revision,
        }
    }

    /// Returns the source of the snapshot's chunks.
    pub(crate) fn snapshot(&self) -> impl AsyncFnMut() -> Result<Option<Bytes>, StoreError> {
        let mut reader = self.store.read_base(&self.plan.timeline.id, &self.plan.base, &self.data_identity);
        async move || reader.next().await
    }

    /// Returns the source of the encoded changes. Each chunk has only whole changes. The last chunk
    /// adds the keys of [`Self::ancestry`].
    pub(crate) fn changes(&self) -> impl AsyncFnMut() -> Result<Option<Bytes>, StoreError> {
        let mut fold = self.store.fold(&self.plan, &self.data_identity);
        let mut ancestry = Some(self.ancestry());
        async move || Ok(fold.next().await?.or_else(|| ancestry.take()).map(encode))
    }

    /// Describes the snapshot of the current plan from its manifest.
    pub(crate) fn transfer(&self) -> Transfer {
        Transfer { summary: self.summary(), snapshot_bytes: self.plan.base.manifest.size }
    }

    /// Makes one attempt with the current plan.
    pub(crate) async fn stage(&self, volume: &Path) -> Result<(), RestoreError> {
        let staging = Staging::on_volume(volume);
        create_private_directory(staging.directory())?;
        remove_file(&staging.snapshot())?;
        // Numbers and strings cannot fail to serialize.
        write_private(&staging.summary(), &serde_json::to_vec(&self.summary()).unwrap_or_default())?;

        let changes = FileWriter::start(staging.changes());
        let snapshot = FileWriter::start(staging.snapshot());
        let downloaded = tokio::try_join!(
            timed("download the log", changes.append(self.changes())),
            timed("download the base", snapshot.append(self.snapshot())),
        );

        // The snapshot comes last, because it marks the directory as complete.
        let changes_written = changes.close(downloaded.is_ok()).await;
        let snapshot_written = snapshot.close(downloaded.is_ok() && changes_written.is_ok()).await;
        downloaded?;
        Ok(changes_written.and(snapshot_written)?)
    }
}

/// Converts changes from the log to the format of the staging directory.
fn encode(changes: Vec<crate::store::Change>) -> Bytes {
    let staged = |change: crate::store::Change| {
        // A lease that had expired when it was logged has no positive TTL.
        let ttl = change.lease.map(|lease| lease.ttl.clamp(1, i32::MAX.into()) as u32);
        Change { key: change.key.into(), value: change.value.map(Into::into), ttl }
    };
    Change::encode_all(changes.into_iter().map(staged)).into()
}

/// Writes a file on another thread.
struct FileWriter {
    /// Carries the chunks, and then `None` to confirm that the file is complete.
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
            // The send fails only if the thread has failed, and its error is returned below.
            let _has_failed = self.sender.send(None).await;
        }
        drop(self.sender);
        self.thread.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic())).map(drop)
    }
}

/// Reads chunks until `None` arrives. A sender that disappears earlier is an error.
struct ChunkReader {
    chunks: mpsc::Receiver<Option<Bytes>>,
    /// The unread rest of the last chunk, or `None` at the end of the file.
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
