//! The files in which a restore passes etcd's data to the etcd supervisor.
//!
//! `etcd-backup restore` downloads and decrypts a backup into a directory on the member's volume.
//! The supervisor builds a cluster from that directory, so it needs neither an object store client
//! nor age.

mod snapshot_hash;

use std::io::{self, BufRead, Read as _, Write};
use std::path::{Path, PathBuf};

use base_names::restore;
use serde::{Deserialize, Serialize};
pub use snapshot_hash::SnapshotHash;

/// Runs one step of a restore, and logs its duration if it succeeds.
pub async fn timed<T, E>(step: &str, work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    let began = tokio::time::Instant::now();
    let output = work.await?;
    tracing::info!(step, seconds = began.elapsed().as_millis() as f64 / 1e3, "completed restore step");
    Ok(output)
}

/// The directory of a staged restore.
#[derive(Debug, Clone)]
pub struct Staging(PathBuf);

impl Staging {
    /// Returns the directory on the volume given by etcd-supervisor's `instance.dataDirectory`.
    pub fn on_volume(volume: &Path) -> Self {
        Self(volume.join(restore::DIRECTORY))
    }

    /// The directory itself.
    pub fn directory(&self) -> &Path {
        &self.0
    }

    /// An etcd snapshot with its checksum. The directory is complete once this file exists.
    pub fn snapshot(&self) -> PathBuf {
        self.0.join(restore::SNAPSHOT)
    }

    /// The [`Change`]s to apply to the snapshot. Each key appears at most once. Optional.
    pub fn changes(&self) -> PathBuf {
        self.0.join("changes")
    }

    /// A [`Summary`] as JSON. Optional.
    pub fn summary(&self) -> PathBuf {
        self.0.join("summary.json")
    }
}

/// What the backup says about a staged snapshot. It spares the supervisor from reading the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// The revision of the snapshot. It may be off by the writes made while it was taken.
    pub revision: i64,
    /// The version of the etcd that wrote the snapshot, such as `3.7.3`.
    pub etcd_version: String,
    /// The highest revision of any timeline in the store. A restore must not reuse it.
    pub highest_revision: i64,
}

/// The last change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: Vec<u8>,
    /// The new value. `None` deletes the key.
    pub value: Option<Vec<u8>>,
    /// The lifetime of the key's lease in seconds, if it has one.
    pub ttl: Option<u32>,
}

/// Stands for `None` in a header. No value is that long, and no lease lives for 136 years.
const ABSENT: u32 = u32::MAX;

impl Change {
    /// Writes the key's length, the value's length and the TTL as big-endian `u32`, then the key and
    /// the value.
    pub fn write_to(&self, output: &mut impl Write) -> io::Result<()> {
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).map_err(io::Error::other);
        let value_length = self.value.as_deref().map_or(Ok(ABSENT), length)?;
        for number in [length(&self.key)?, value_length, self.ttl.unwrap_or(ABSENT)] {
            output.write_all(&number.to_be_bytes())?;
        }

        output.write_all(&self.key)?;
        output.write_all(self.value.as_deref().unwrap_or_default())
    }

    /// Writes changes one after the other.
    pub fn encode_all(changes: impl IntoIterator<Item = Self>) -> Vec<u8> {
        let mut bytes = Vec::new();
        for change in changes {
            // Writing to a Vec fails only for a value of 4 GiB, which etcd cannot hold.
            let _infallible = change.write_to(&mut bytes);
        }
        bytes
    }

    /// Reads the output of [`Self::encode_all`].
    pub fn decode_all(mut input: &[u8]) -> io::Result<Vec<Self>> {
        std::iter::from_fn(|| Self::read_from(&mut input).transpose()).collect()
    }

    /// Reads the next change. Returns `None` at the end, and an error if a change is incomplete.
    pub fn read_from(input: &mut impl BufRead) -> io::Result<Option<Self>> {
        if input.fill_buf()?.is_empty() {
            return Ok(None);
        }

        let mut header = [[0; 4]; 3];
        input.read_exact(header.as_flattened_mut())?;
        let [key_length, value_length, ttl] = header.map(u32::from_be_bytes);

        let key = read_bytes(input, key_length)?;
        let value = if value_length == ABSENT { None } else { Some(read_bytes(input, value_length)?) };
        let ttl = if ttl == ABSENT { None } else { Some(ttl) };
        Ok(Some(Self { key, value, ttl }))
    }
}

/// Reads exactly `length` bytes. The buffer grows with the data, so a corrupt length allocates no more
/// than the input needs.
fn read_bytes(input: &mut impl BufRead, length: u32) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = input.by_ref().take(length.into()).read_to_end(&mut bytes)?;
    if read as u64 != u64::from(length) {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn changes_are_read_back_and_a_truncated_change_is_an_error(
            parts in vec((vec(any::<u8>(), 0..9), option::of(vec(any::<u8>(), 0..9)), option::of(0..9999_u32)), 1..5),
        ) {
            let changes: Vec<Change> = parts.into_iter().map(|(key, value, ttl)| Change { key, value, ttl }).collect();
            let mut file = Vec::new();
            for change in &changes {
                change.write_to(&mut file).unwrap();
            }

            prop_assert_eq!(Change::decode_all(&file).unwrap(), changes);
            prop_assert!(Change::decode_all(&file[..file.len() - 1]).is_err());
        }
    }

    #[test]
    fn format_1_is_stable() {
        let sample = b"\0\0\0\x01\0\0\0\x01\0\0\0\x3ckv\0\0\0\x01\xff\xff\xff\xff\xff\xff\xff\xffx";
        let put = Change { key: b"k".into(), value: Some(b"v".into()), ttl: Some(60) };
        assert_eq!(
            Change::decode_all(sample).unwrap(),
            [put, Change { key: b"x".into(), value: None, ttl: None }]
        );
    }
}
