//! The content of a log segment: consecutive revisions, each with all its changes. No I/O.

use std::io::{Read as _, Write as _};

use bytes::{Buf as _, BufMut as _, Bytes};
use pki_age::{AgeError, Identity};
use time::OffsetDateTime;

use crate::store::error::StoreError;
use crate::store::layout::{SegmentName, from_milliseconds, milliseconds, whole_milliseconds};

/// The size in bytes, before compression, at which a segment is closed. It bounds the memory of
/// writers and readers. A revision is never split, so a segment can be larger by one revision.
pub(crate) const MAX_SEGMENT_SIZE: usize = 2 << 20;
/// zstd's fastest regular level, which needs about 1 MiB of memory.
pub(crate) const COMPRESSION_LEVEL: i32 = 1;

/// The first bytes of a segment. The three digits are the version of the format.
const MAGIC: &[u8] = b"PHLOG002";
// The byte after the key of a change, which tells the kind of the change.
const DELETE: u8 = 0;
const PUT: u8 = 1;
const PUT_WITH_LEASE: u8 = 2;

/// The changes of one etcd transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision {
    /// The revision.
    pub number: i64,
    /// When etcd-backup received it. etcd does not record times.
    pub time: OffsetDateTime,
    /// The earliest time at which it can have been written: that of the last read without it.
    pub not_before: OffsetDateTime,
    /// The latest time at which it can have been written. Differs from `time` only while the clocks
    /// of the node and the store disagree.
    pub not_after: OffsetDateTime,
    /// The changes, in etcd's order.
    pub changes: Vec<Change>,
}

/// A put or a delete of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// The new value, or `None` for a delete.
    pub value: Option<Bytes>,
    /// The lease to which a put attaches the key.
    pub lease: Option<Lease>,
}

/// An etcd lease, which deletes its keys when it expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// The ID in the source cluster.
    pub id: i64,
    /// The lifetime in seconds with which the lease was granted.
    pub ttl: i64,
}

/// A compressed and encrypted segment.
#[derive(Debug, Clone)]
pub struct SealedSegment {
    /// The name that fits the content.
    pub name: SegmentName,
    /// The content of the object.
    pub content: Bytes,
}

/// Collects consecutive revisions.
#[derive(Debug, Default)]
pub(crate) struct SegmentBuilder {
    name: Option<SegmentName>,
    encoded: Vec<u8>,
}

impl SegmentBuilder {
    /// The name that the segment would have now. `None` while it is empty.
    pub(crate) fn name(&self) -> Option<SegmentName> {
        self.name
    }

    /// Whether the segment has reached [`MAX_SEGMENT_SIZE`].
    pub(crate) fn is_full(&self) -> bool {
        self.encoded.len() >= MAX_SEGMENT_SIZE
    }

    /// Appends the revision that follows the last one. If the clock went back, it gets the time of
    /// the last one, so that times never decrease within a segment.
    pub(crate) fn push(&mut self, revision: &Revision) {
        let number = revision.number;
        let time = whole_milliseconds(revision.time);
        let name =
            self.name.get_or_insert(SegmentName { first: number, last: number, from: time, until: time });
        name.last = number;
        name.until = name.until.max(time);

        let out = &mut self.encoded;
        out.put_i64(number);
        for time in [name.until, revision.not_before, revision.not_after] {
            out.put_i64(milliseconds(time));
        }

        out.put_u32(revision.changes.len() as u32);
        for change in &revision.changes {
            put_change(out, change);
        }
    }

    /// Compresses and encrypts the revisions, and empties the builder. `None` if it was empty.
    pub(crate) fn seal(&mut self, identity: &Identity) -> Result<Option<SealedSegment>, AgeError> {
        let Some(name) = self.name else { return Ok(None) };

        let encrypted = pki_age::encrypting(std::slice::from_ref(identity.recipient()), Vec::new())?;
        let mut compressed = zstd::Encoder::new(encrypted, COMPRESSION_LEVEL)?;
        compressed.set_pledged_src_size(Some((MAGIC.len() + self.encoded.len()) as u64))?;
        compressed.write_all(MAGIC)?;
        compressed.write_all(&self.encoded)?;
        let content = compressed.finish()?.finish()?.into_boxed_slice().into();

        *self = Self::default();
        Ok(Some(SealedSegment { name, content }))
    }
}

fn put_change(out: &mut Vec<u8>, change: &Change) {
    put_bytes(out, &change.key);
    match (&change.value, change.lease) {
        (None, _) => out.put_u8(DELETE),
        (Some(value), None) => {
            out.put_u8(PUT);
            put_bytes(out, value);
        }
        (Some(value), Some(lease)) => {
            out.put_u8(PUT_WITH_LEASE);
            put_bytes(out, value);
            out.put_i64(lease.id);
            out.put_i64(lease.ttl);
        }
    }
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

/// Decrypts and parses a segment, and checks that it has the content that `name` promises.
/// `object` names the segment in errors.
pub(crate) fn open(
    name: SegmentName,
    content: &[u8],
    identity: &Identity,
    object: &str,
) -> Result<Vec<Revision>, StoreError> {
    let damaged = |reason: String| StoreError::Damaged { object: object.to_owned(), reason };
    let plain = decode(content, identity).map_err(|error| damaged(error.to_string()))?;

    if let Some(found) = format_of(&plain)
        && format_of(MAGIC).is_none_or(|supported| found > supported)
    {
        return Err(StoreError::Newer { object: object.to_owned(), found });
    }
    let revisions =
        parse(plain.into()).ok_or_else(|| damaged("the content is not a log segment".to_owned()))?;

    if !fits_name(&revisions, name) {
        return Err(damaged("the content belongs to another name".to_owned()));
    }
    Ok(revisions)
}

/// Decrypts and decompresses a segment.
fn decode(content: &[u8], identity: &Identity) -> Result<Vec<u8>, AgeError> {
    let decrypted = identity.decrypting(content)?;
    let mut plain = Vec::new();
    zstd::Decoder::new(decrypted)
        .and_then(|mut decoder| decoder.read_to_end(&mut plain))
        .map_err(|error| AgeError::Corrupt(error.to_string()))?;
    Ok(plain)
}

/// Whether `revisions` have exactly the numbers in `name`, and begin and end at its times.
fn fits_name(revisions: &[Revision], name: SegmentName) -> bool {
    revisions.iter().map(|revision| revision.number).eq(name.first..=name.last)
        && revisions.first().is_some_and(|first| first.time == name.from)
        && revisions.last().is_some_and(|last| last.time == name.until)
}

/// The format version in the magic bytes with which `plain` begins. `None` if it has none.
fn format_of(plain: &[u8]) -> Option<u64> {
    str::from_utf8(plain.strip_prefix(b"PHLOG")?.get(..3)?).ok()?.parse().ok()
}

/// Reads what [`SegmentBuilder`] has encoded. Returns `None` for malformed or truncated input.
fn parse(mut input: Bytes) -> Option<Vec<Revision>> {
    if !input.starts_with(MAGIC) {
        return None;
    }
    input.advance(MAGIC.len());

    let mut revisions = Vec::new();
    while !input.is_empty() {
        revisions.push(parse_revision(&mut input)?);
    }
    Some(revisions)
}

fn parse_revision(input: &mut Bytes) -> Option<Revision> {
    let number = input.try_get_i64().ok()?;
    let time = parse_time(input)?;
    let not_before = parse_time(input)?;
    let not_after = parse_time(input)?;

    let count = input.try_get_u32().ok()?;
    let mut changes = Vec::new();
    for _ in 0..count {
        changes.push(parse_change(input)?);
    }
    Some(Revision { number, time, not_before, not_after, changes })
}

fn parse_time(input: &mut Bytes) -> Option<OffsetDateTime> {
    from_milliseconds(input.try_get_i64().ok()?)
}

fn parse_change(input: &mut Bytes) -> Option<Change> {
    let key = parse_bytes(input)?;
    let (value, lease) = match input.try_get_u8().ok()? {
        DELETE => (None, None),
        PUT => (Some(parse_bytes(input)?), None),
        PUT_WITH_LEASE => (
            Some(parse_bytes(input)?),
            Some(Lease { id: input.try_get_i64().ok()?, ttl: input.try_get_i64().ok()? }),
        ),
        _ => return None,
    };
    Some(Change { key, value, lease })
}

fn parse_bytes(input: &mut Bytes) -> Option<Bytes> {
    let length = input.try_get_u32().ok()? as usize;
    if length > input.len() {
        return None;
    }
    Some(input.split_to(length))
}
