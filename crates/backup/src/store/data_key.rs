//! The keys that encrypt and authenticate a timeline (`docs/design/backup.md#timeline-keys`). No I/O.

use std::str::FromStr;

use aws_lc_rs::{constant_time, hkdf, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pki_age::{AgeError, Identity, KeyBundle};
use serde::Deserialize;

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

/// The secret from which a control plane derives the data identity of each of its timelines.
#[derive(Clone)]
pub(crate) struct TimelineSecret(pub(crate) String);

impl TimelineSecret {
    /// The data identity of the timeline with this name, as text.
    pub(crate) fn identity(&self, timeline: &TimelineInfo) -> String {
        let name = timeline.without_tag();
        Identity::text_from_seed(&derive(&self.0, &["pilothouse timeline identity ", &name]))
    }

    pub(crate) fn key(&self, timeline: &TimelineInfo) -> DataKey {
        DataKey::of_identity(self.identity(timeline))
    }
}

/// HKDF-SHA256 with an empty salt. The info is the concatenation of its parts.
fn derive(secret: &str, info: &[&str]) -> [u8; 32] {
    let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, &[]).extract(secret.as_bytes());
    let info: Vec<_> = info.iter().map(|part| part.as_bytes()).collect();

    let mut derived = [0; 32];
    #[expect(clippy::expect_used, reason = "HKDF fails only for another length than that of the hash")]
    secret.expand(&info, hkdf::HKDF_SHA256).and_then(|key| key.fill(&mut derived)).expect("32 bytes fit");
    derived
}

/// The HMAC key of a timeline, and the data identity from which it is derived. `FromStr` takes the identity.
#[derive(Clone)]
pub(crate) struct DataKey {
    /// `None` if the holder may list and delete the timeline, but not read it.
    pub(crate) identity_text: Option<String>,
    /// The [`pki_certificates::lineage`] of the timeline. Empty in etcd-backup, which has the keys of only
    /// one cluster.
    pub(crate) lineage: String,
    mac_bytes: [u8; 32],
    mac: hmac::Key,
}

/// The fields of a bundle's keys that say which cluster they belong to.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descent {
    data_identity: String,
    lineage: Option<String>,
}

impl FromStr for DataKey {
    type Err = AgeError;

    fn from_str(text: &str) -> Result<Self, AgeError> {
        text.parse::<Identity>().map(|_| Self::of_identity(text.to_owned()))
    }
}

impl DataKey {
    fn of_identity(text: String) -> Self {
        let mac = Self::of_mac(derive(&text, &["pilothouse backup authentication"]));
        Self { identity_text: Some(text), ..mac }
    }

    fn of_mac(mac_bytes: [u8; 32]) -> Self {
        let mac = hmac::Key::new(hmac::HMAC_SHA256, &mac_bytes);
        Self { identity_text: None, lineage: String::new(), mac_bytes, mac }
    }

    /// Returns the key in a key bundle. `None` if it is no bundle, or if `operator` does not open it.
    pub(crate) fn in_bundle(bundle: &[u8], operator: &Identity) -> Option<Self> {
        let KeyBundle { data_identity, keys } = KeyBundle::open(bundle, operator).ok()?;

        // Keys in an unknown format are related to no other timeline. Their reader reports the format.
        let descent = serde_json::from_slice(&operator.decrypt(&keys).ok()?)
            .unwrap_or_else(|_| Descent { data_identity: data_identity.clone(), lineage: None });
        let lineage = pki_certificates::lineage(descent.lineage.as_deref(), &descent.data_identity);
        Some(Self { lineage, ..data_identity.parse().ok()? })
    }

    /// Encodes the HMAC key, from which the data identity cannot be computed.
    pub(crate) fn export_mac(&self) -> String {
        STANDARD.encode(self.mac_bytes)
    }

    /// Decodes the result of [`Self::export_mac`].
    pub(crate) fn import_mac(encoded: &[u8]) -> Option<Self> {
        Some(Self::of_mac(STANDARD.decode(encoded).ok()?.try_into().ok()?))
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.identity_text.as_ref()?.parse().ok()
    }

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
