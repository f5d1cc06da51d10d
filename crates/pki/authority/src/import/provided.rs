//! Validates the CAs and the service account key that an operator provides.

use std::collections::BTreeMap;

use base_names::files::{LEAF_CERTIFICATE, LEAF_KEY};
use base_names::timings::REQUEST_TIMEOUT;
use pki_certificates::{Authority, CertificateInfo, SharedKeySet, SharedKeys, TokenAlgorithm, pem_blocks};
use rcgen::{CertificateParams, KeyPair};
use time::OffsetDateTime;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::ImportError;
use crate::generate::{generate_authority, generate_shared_keys, new_encryption_keys};
use crate::key_set_id::KeySetId;
use crate::keys::SigningAuthority;
use crate::rotation::{Checkpoint, Rotation, Stage, StoredKeys};
use crate::token_key;

/// The names of a certificate and its key.
type Pair = (&'static str, &'static str);

const CLUSTER: Pair = ("ca.crt", "ca.key");
/// A Secret of type `kubernetes.io/tls`. Its `ca.crt` is the parent of the CA, if it has one.
const TLS_SECRET: Pair = (LEAF_CERTIFICATE, LEAF_KEY);
const FRONT_PROXY: Pair = ("front-proxy-ca.crt", "front-proxy-ca.key");
const SERVICE_ACCOUNT: &str = "sa.key";
/// Snapshots are checked by key name, and many clusters have their own secretbox key named `key1`.
const ENCRYPTION_KEY_NAME: &str = "imported";

/// The files that an import reads: those of kubeadm's PKI directory, or of a TLS Secret.
pub const PROVIDED_FILES: [&str; 7] =
    [CLUSTER.0, CLUSTER.1, TLS_SECRET.0, TLS_SECRET.1, FRONT_PROXY.0, FRONT_PROXY.1, SERVICE_ACCOUNT];

type Files = BTreeMap<String, String>;

/// Returns all key sets. The CAs of etcd are new, because no client outside the control plane
/// trusts the old ones.
pub(super) fn key_sets(
    files: &Files,
    tokens: Option<TokenAlgorithm>,
    now: OffsetDateTime,
) -> Result<BTreeMap<KeySetId, StoredKeys>, ImportError> {
    let has_front_proxy = files.contains_key(FRONT_PROXY.0) || files.contains_key(FRONT_PROXY.1);
    let mut stored = BTreeMap::new();
    for id in *KeySetId::ALL {
        let keys = match id {
            KeySetId::Authority(Authority::Cluster) => cluster_authority(files, now)?,
            KeySetId::Authority(Authority::FrontProxy) if has_front_proxy => {
                authority(files, FRONT_PROXY, now)?
            }
            KeySetId::Authority(authority) => {
                let (certificate, key) = generate_authority(authority, now)?;
                StoredKeys::initial_authority(certificate, key)
            }
            KeySetId::Shared(SharedKeySet::Encryption) => {
                encrypt_existing_data(new_encryption_keys(ENCRYPTION_KEY_NAME.to_owned())?, now)
            }
            KeySetId::Shared(set) => StoredKeys::initial(match files.get(SERVICE_ACCOUNT) {
                Some(pem) => service_account(pem)?,
                None => generate_shared_keys(set, tokens)?,
            }),
        };
        stored.insert(id, keys);
    }
    let key = |authority| &stored[&KeySetId::Authority(authority)].keys.files[SharedKeySet::CERTIFICATE_KEY];
    if key(Authority::Cluster) == key(Authority::FrontProxy) {
        return Err(invalid(FRONT_PROXY.1, "it is the key of the cluster CA; use a separate front-proxy CA"));
    }
    Ok(stored)
}

/// Returns the provided cluster CA.
pub(crate) fn cluster_authority(files: &Files, now: OffsetDateTime) -> Result<StoredKeys, ImportError> {
    authority(files, if files.contains_key(TLS_SECRET.1) { TLS_SECRET } else { CLUSTER }, now)
}

/// Starts in the last stage of a rotation from "key 0", which stands for no encryption.
/// cluster-bootstrap then rewrites the imported Secrets. No request can still write with key 0.
fn encrypt_existing_data(keys: SharedKeys, now: OffsetDateTime) -> StoredKeys {
    let checkpoint = Some(Checkpoint { seconds: REQUEST_TIMEOUT.as_secs(), at: now });
    let rotation = Some(Rotation { checkpoint, ..Rotation::new(0, Stage::Retiring, now) });
    StoredKeys { rotation, ..StoredKeys::initial(keys) }
}

fn service_account(pem: &str) -> Result<SharedKeys, ImportError> {
    let mut keys = token_key::key_set(&private_key(SERVICE_ACCOUNT, pem)?);
    // rcgen would label a PKCS#1 key as PKCS#8.
    keys.files.insert(SharedKeySet::SIGNING.to_owned(), pem.to_owned());
    match token_key::algorithm(&keys) {
        Some(_) => Ok(keys),
        None => Err(invalid(SERVICE_ACCOUNT, "it is neither an RSA key nor a P-256 key")),
    }
}

/// Of a chain, only the certificate of the key is trusted. Trusting its parents would let their
/// other clients authenticate to the hosted cluster.
fn authority(files: &Files, names: Pair, now: OffsetDateTime) -> Result<StoredKeys, ImportError> {
    let (name, key_name) = names;
    let file = |name| files.get(name).ok_or_else(|| invalid(name, "it is missing"));
    let (chain, key) = (pem_blocks(file(name)?, "CERTIFICATE"), file(key_name)?);
    private_key(key_name, key)?;
    let mut own = None;
    for pem in &chain {
        let info = CertificateInfo::parse(pem.as_bytes(), Some(key.as_bytes()), None);
        if info.map_err(|error| invalid(name, error))?.key_matches {
            own.get_or_insert(pem);
        }
    }
    let pem = own.ok_or_else(|| invalid(name, format!("it has no certificate that matches {key_name}")))?;
    let stored = StoredKeys::initial_authority(pem.clone(), key.clone());
    let signing = SigningAuthority::of(&stored).map_err(|error| invalid(name, error))?;
    if now >= signing.not_after {
        return Err(invalid(name, format!("it expired on {}; renew it first", signing.not_after.date())));
    }
    if now < signing.not_before {
        return Err(invalid(name, format!("it is not valid before {}; check the clock", signing.not_before)));
    }
    check_can_sign(pem, &signing).map_err(|problem| invalid(name, problem))?;
    Ok(stored)
}

/// Signs a test certificate. Clients compare issuer and subject byte for byte, and rcgen cannot
/// reproduce every subject.
fn check_can_sign(pem: &str, signing: &SigningAuthority) -> Result<(), String> {
    let (_, pem) = parse_x509_pem(pem.as_bytes()).map_err(|error| error.to_string())?;
    let own = pem.parse_x509().map_err(|error| error.to_string())?;
    let may_sign = own.key_usage().ok().flatten().is_none_or(|usage| usage.value.key_cert_sign());
    if !own.is_ca() || !may_sign {
        return Err("it is not a CA certificate; it needs CA:TRUE and the key usage keyCertSign".to_owned());
    }
    let leaf = KeyPair::generate()
        .and_then(|key| CertificateParams::default().signed_by(&key, &signing.issuer))
        .map_err(|error| format!("it cannot sign a certificate: {error}"))?;
    let (_, leaf) = X509Certificate::from_der(leaf.der()).map_err(|error| error.to_string())?;
    if leaf.issuer().as_raw() == own.subject().as_raw() {
        Ok(())
    } else {
        Err(format!("its subject {} is not supported; use each attribute only once", own.subject()))
    }
}

fn private_key(name: &'static str, pem: &str) -> Result<KeyPair, ImportError> {
    KeyPair::from_pem(pem).map_err(|_| invalid(name, "it is not an unencrypted private key in PEM format"))
}

fn invalid(file: &'static str, problem: impl std::fmt::Display) -> ImportError {
    ImportError::Provided { file, problem: problem.to_string() }
}
