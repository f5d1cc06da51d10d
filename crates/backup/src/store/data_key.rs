//! The key with which a cluster authenticates its backup (`docs/design/backup.md#authentication`).
//! No I/O.

use std::str::FromStr;

use aws_lc_rs::{constant_time, hkdf, hmac};
use pki_age::{AgeError, Identity};

use crate::store::layout::TimelineInfo;

/// The length of a tag in hexadecimal digits. RFC 2104 allows half of the hash.
pub(crate) const TAG_LENGTH: usize = 32;

/// What a tag authenticates.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    /// The name of a timeline, without its tag.
    Timeline(&'a str),
    /// The ID of a timeline, and the path of an object in it.
    Name(&'a str, &'a str),
    /// The same, and the content of that object.
    Content(&'a str, &'a str, &'a [u8]),
}

/// A cluster's data identity, and the HMAC key that is derived from it. `FromStr` takes the identity.
#[derive(Clone)]
pub(crate) struct DataKey {
    pub(crate) identity: Identity,
    mac: hmac::Key,
}

impl FromStr for DataKey {
    type Err = AgeError;

    fn from_str(text: &str) -> Result<Self, AgeError> {
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, &[]).extract(text.as_bytes());
        let mac = secret.expand(&[b"pilothouse backup authentication"], hmac::HMAC_SHA256);
        Ok(Self { identity: text.parse()?, mac: mac.map_err(|_| AgeError::InvalidIdentity)?.into() })
    }
}

impl DataKey {
    pub(crate) fn tag(&self, subject: Subject<'_>) -> String {
        let parts: &[&[u8]] = match subject {
            Subject::Timeline(name) => &[b"timeline", name.as_bytes()],
            Subject::Name(timeline, path) => &[b"name", timeline.as_bytes(), path.as_bytes()],
            Subject::Content(timeline, path, content) => {
                &[b"content", timeline.as_bytes(), path.as_bytes(), content]
            }
        };

        // With their lengths, different parts never give the same input.
        let mut context = hmac::Context::with_key(&self.mac);
        for part in parts {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }

        let mut half = [0; TAG_LENGTH / 2];
        half.copy_from_slice(&context.sign().as_ref()[..TAG_LENGTH / 2]);
        format!("{:032x}", u128::from_be_bytes(half))
    }

    pub(crate) fn verifies(&self, subject: Subject<'_>, tag: &[u8]) -> bool {
        constant_time::verify_slices_are_equal(self.tag(subject).as_bytes(), tag).is_ok()
    }

    /// Sets the tag of a new timeline.
    pub(crate) fn tag_timeline(&self, info: TimelineInfo) -> TimelineInfo {
        TimelineInfo { tag: self.tag(Subject::Timeline(&info.without_tag())), ..info }
    }

    /// Whether the timeline with this ID was begun with this key.
    pub(crate) fn owns(&self, timeline: &str) -> bool {
        timeline
            .rsplit_once('_')
            .is_some_and(|(name, tag)| self.verifies(Subject::Timeline(name), tag.as_bytes()))
    }

    /// Removes the tag from a listed path. `None` if this cluster has not written that path in `timeline`.
    pub(crate) fn authentic_path<'a>(&self, timeline: &str, listed: &'a str) -> Option<&'a str> {
        let (path, tag) = listed.rsplit_once('.')?;
        self.verifies(Subject::Name(timeline, path), tag.as_bytes()).then_some(path)
    }
}
