//! Generates CAs and shared keys, and the manifest that lists the keys of a new control plane.

mod error;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pki_age::Identity;
use pki_certificates::{Authority, SharedKeySet, SharedKeys, TokenAlgorithm, sha256_hex};
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyUsagePurpose};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::macros::datetime;

pub use self::error::GenerateError;
use crate::key_set_id::KeySetId;
use crate::token_key;

/// Ten years of 365 days.
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// How far a CA's validity is backdated. A machine may boot with its clock a time zone ahead, and
/// be corrected just after the CA is created. A clock that is behind by up to a day still issues
/// certificates that are valid for two of their three days. With a longer period, the CA could sign
/// certificates that correct clocks consider expired.
const AUTHORITY_BACKDATED: Duration = Duration::from_secs(24 * 3600);
/// A date before this code was written. An earlier clock is certainly wrong, for example on a
/// machine that boots in 1970. Advance the date with releases. It is a constant, because using the
/// build time would make builds irreproducible.
const EARLIEST_PLAUSIBLE_TIME: OffsetDateTime = datetime!(2026-11-22 0:00 UTC);
/// The version of the storage format.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// The file name of the [`Manifest`].
pub(crate) const MANIFEST: &str = "manifest.json";
/// The start of the manifest's line with the secrets of the backup.
const SECRETS_LINE: &[u8] = br#"  "dataIdentity":"#;
/// The key length of secretbox in bytes.
const ENCRYPTION_KEY_LENGTH: usize = 32;

/// Checksums of the initial keys. Used to detect missing, damaged or swapped keys.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    pub(crate) format_version: u32,
    /// A random age identity. Backups contain it, and it opens the timelines that have no key of their own.
    pub(crate) data_identity: String,
    /// The secret from which the key of each timeline is derived. [`add_timeline_secret`] writes it.
    #[serde(default, skip_serializing)]
    pub(crate) timeline_secret: String,
    /// The [`pki_certificates::lineage`] of the backup that the keys came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lineage: Option<String>,
    #[serde(with = "time::serde::rfc3339")]
    pub(crate) created: OffsetDateTime,
    /// SHA-256 of each file.
    pub(crate) sha256: BTreeMap<String, String>,
    /// The restore or import that the keys came from, as the text of a `KeyOrigin`. `None` if they
    /// were generated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) origin: Option<String>,
    /// The admin kubeconfig number of a restored control plane.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) admin_kubeconfig: Option<u64>,
}

impl Manifest {
    /// Returns a manifest of generated keys, with new secrets for the backup.
    pub(crate) fn new(created: OffsetDateTime, sha256: BTreeMap<String, String>) -> Self {
        Self {
            format_version: FORMAT_VERSION,
            data_identity: Identity::generate_text(),
            timeline_secret: String::new(),
            lineage: None,
            created,
            sha256,
            origin: None,
            admin_kubeconfig: None,
        }
    }

    /// Returns the content of the file of a new control plane, with a random timeline secret.
    pub(crate) fn to_file(&self) -> Vec<u8> {
        add_timeline_secret(&json(self))
    }
}

/// Adds a random timeline secret to a manifest that has none.
///
/// It shares the line of the data identity, so that [`manifest_hash`] and all checksums stay valid.
pub(crate) fn add_timeline_secret(manifest: &[u8]) -> Vec<u8> {
    let mut extended = Vec::new();
    for line in manifest.split_inclusive(|byte| *byte == b'\n') {
        if line.starts_with(SECRETS_LINE) {
            extended.extend(line.trim_ascii_end());
            extended.extend(format!(" \"timelineSecret\": \"{}\",\n", Identity::generate_text()).bytes());
        } else {
            extended.extend(line);
        }
    }
    extended
}

/// Returns the SHA-256 of a manifest without the line of its secrets.
///
/// Replicas that import the same keys must agree on this hash before one of them has stored its
/// manifest, but each generates different secrets.
pub(crate) fn manifest_hash(manifest: &[u8]) -> String {
    let lines = manifest.split_inclusive(|byte| *byte == b'\n');
    let others: Vec<_> = lines.filter(|line| !line.starts_with(SECRETS_LINE)).collect();
    sha256_hex(&others.concat())
}

/// Returns the format version of a manifest or key bundle if it differs from [`FORMAT_VERSION`].
/// An unreadable version gives `None` too, and is left for the parser to report.
///
/// Call this before parsing. Another version may have other fields, which would look like damage.
pub(crate) fn other_format(json: &[u8]) -> Option<u32> {
    let fields: serde_json::Value = serde_json::from_slice(json).ok()?;
    let version = u32::try_from(fields["formatVersion"].as_u64()?).ok()?;
    (version != FORMAT_VERSION).then_some(version)
}

/// An entry in the `keys.json` of the encryption set.
#[derive(Serialize, Deserialize)]
pub(crate) struct EncryptionKey {
    pub(crate) name: String,
    pub(crate) secret: String,
    /// When a rotation found that etcd no longer needs this key, in seconds since the Unix epoch.
    #[serde(rename = "retiredAt", default, skip_serializing_if = "Option::is_none")]
    pub(crate) retired_at: Option<i64>,
}

pub(crate) fn certificate_file(authority: Authority) -> String {
    format!("{authority}.crt")
}

pub(crate) fn key_file(authority: Authority) -> String {
    format!("{authority}.key")
}

/// The file of a shared key set or a rotated CA. It holds keys, bundle and stage together, so that
/// one write replaces them atomically.
pub(crate) fn stored_file(id: KeySetId) -> String {
    format!("{}.json", id.name())
}

/// The sets that are stored. The cluster-signing set is derived from the cluster CA.
pub(crate) const STORED_SETS: [SharedKeySet; 2] = [SharedKeySet::ServiceAccount, SharedKeySet::Encryption];

/// Generates the name and content of each file of a new control plane, with the manifest last.
pub(crate) fn generate_files(
    now: OffsetDateTime,
    tokens: Option<TokenAlgorithm>,
) -> Result<Vec<(String, Vec<u8>)>, GenerateError> {
    let mut files = Vec::new();
    for authority in Authority::ALL {
        let (certificate, key) = generate_authority(authority, now)?;
        files.push((certificate_file(authority), certificate.into_bytes()));
        files.push((key_file(authority), key.into_bytes()));
    }
    for set in STORED_SETS {
        files.push((stored_file(KeySetId::Shared(set)), json(&generate_shared_keys(set, tokens)?)));
    }

    let checksums = files.iter().map(|(name, content)| (name.clone(), sha256_hex(content))).collect();
    files.push((MANIFEST.to_owned(), Manifest::new(now, checksums).to_file()));
    Ok(files)
}

/// Generates the initial CA. Returns its certificate and key as PEM.
pub(crate) fn generate_authority(
    authority: Authority,
    now: OffsetDateTime,
) -> Result<(String, String), GenerateError> {
    // There is no previous CA, and `now` does not limit the start.
    next_authority(authority, 1, now, now)
}

/// Generates the CA with the given number, and returns its certificate and key as PEM. Fails if the
/// clock is certainly wrong.
///
/// The new CA's validity starts no later than `previous_start`, that of the previous CA. Otherwise, a
/// CA created while the clock was ahead could not sign after the clock is corrected.
pub(crate) fn next_authority(
    authority: Authority,
    number: u64,
    previous_start: OffsetDateTime,
    now: OffsetDateTime,
) -> Result<(String, String), GenerateError> {
    if now < EARLIEST_PLAUSIBLE_TIME {
        return Err(GenerateError::Clock { now, at_least: EARLIEST_PLAUSIBLE_TIME });
    }

    let valid = previous_start.min(now - AUTHORITY_BACKDATED)..now + AUTHORITY_LIFETIME;
    new_authority(authority, number, &valid)
        .map_err(|source| GenerateError::Key { target: format!("the {authority} CA"), source })
}

/// Generates the first generation of a stored key set. Without `tokens`, the default algorithm
/// signs tokens.
pub(crate) fn generate_shared_keys(
    set: SharedKeySet,
    tokens: Option<TokenAlgorithm>,
) -> Result<SharedKeys, GenerateError> {
    match set {
        SharedKeySet::Encryption => new_encryption_keys(encryption_name(1)),
        _ => Ok(token_key::key_set(&token_key::generate(tokens.unwrap_or_default())?)),
    }
}

fn new_authority(
    authority: Authority,
    number: u64,
    valid: &Range<OffsetDateTime>,
) -> Result<(String, String), rcgen::Error> {
    let key = pki_certificates::generate_key()?;
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, authority.common_name(number));
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages =
        vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    parameters.not_before = valid.start;
    parameters.not_after = valid.end;

    let certificate = parameters.self_signed(&key)?;
    Ok((certificate.pem(), key.serialize_pem()))
}

/// Generates an encryption key in base64, as `keys.json` stores it.
pub(crate) fn new_encryption_secret() -> Result<String, GenerateError> {
    let mut secret = [0_u8; ENCRYPTION_KEY_LENGTH];
    aws_lc_rs::rand::fill(&mut secret).map_err(|_| GenerateError::Randomness)?;
    Ok(STANDARD.encode(secret))
}

/// Generates the first generation of the encryption set, with one key.
pub(crate) fn new_encryption_keys(name: String) -> Result<SharedKeys, GenerateError> {
    let keys = [EncryptionKey { name, secret: new_encryption_secret()?, retired_at: None }];
    let content = String::from_utf8_lossy_owned(json(&keys));
    Ok(SharedKeys { generation: 1, files: BTreeMap::from([(SharedKeySet::ENCRYPTION.to_owned(), content)]) })
}

pub(crate) fn json(value: &impl Serialize) -> Vec<u8> {
    // Serializing strings, numbers and maps cannot fail.
    serde_json::to_vec_pretty(value).unwrap_or_default()
}

/// The name of an encryption key. kube-apiserver prefixes every encrypted object with it.
pub(crate) fn encryption_name(key: u64) -> String {
    format!("key{key}")
}
