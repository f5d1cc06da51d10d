//! Validates the CAs and the service account key that an operator provides.

use std::collections::BTreeMap;

use base_names::files::{LEAF_CERTIFICATE, LEAF_KEY};
use base_names::timings::REQUEST_TIMEOUT;
use pki_certificates::provided::check_cluster_ca;
use pki_certificates::{Authority, SharedKeySet, SharedKeys, TokenAlgorithm};
use rcgen::PKCS_ED25519;
use time::OffsetDateTime;

use super::ImportError;
use super::provided_ca::{ProvidedCa, ServedNames, private_key};
use crate::generate::{generate_authority, generate_shared_keys, new_encryption_keys};
use crate::key_set_id::KeySetId;
use crate::keys::SigningAuthority;
use crate::rotation::{Checkpoint, Rotation, Stage, StoredKeys};
use crate::token_key;

/// The file names of a certificate and its key.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Pair {
    certificate: &'static str,
    key: &'static str,
}

const CLUSTER: Pair = Pair { certificate: "ca.crt", key: "ca.key" };
/// A Secret of type `kubernetes.io/tls`. Its `ca.crt` is the parent of the CA, if it has one.
const TLS_SECRET: Pair = Pair { certificate: LEAF_CERTIFICATE, key: LEAF_KEY };
const FRONT_PROXY: Pair = Pair { certificate: "front-proxy-ca.crt", key: "front-proxy-ca.key" };
const SERVICE_ACCOUNT: &str = "sa.key";
/// The name of the encryption key that an import generates. It is not the usual `key1`, because
/// snapshots are checked by key name, and many clusters have their own secretbox key of that name.
const ENCRYPTION_KEY_NAME: &str = "imported";

/// The files that an import reads: those of kubeadm's PKI directory, or of a TLS Secret.
pub const PROVIDED_FILES: [&str; 7] = [
    CLUSTER.certificate,
    CLUSTER.key,
    TLS_SECRET.certificate,
    TLS_SECRET.key,
    FRONT_PROXY.certificate,
    FRONT_PROXY.key,
    SERVICE_ACCOUNT,
];

type Files = BTreeMap<String, String>;

/// Returns all key sets: those that `files` provides, and generated ones for the rest. The CAs of
/// etcd are always generated, because no client outside the control plane trusts the old ones.
pub(super) fn key_sets(
    files: &Files,
    with_snapshot: bool,
    names: &ServedNames,
    accepted_changes: &[String],
    tokens: Option<TokenAlgorithm>,
    now: OffsetDateTime,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<KeySetId, StoredKeys>, ImportError> {
    let has_front_proxy = files.contains_key(FRONT_PROXY.certificate) || files.contains_key(FRONT_PROXY.key);

    let mut stored = BTreeMap::new();
    for id in *KeySetId::ALL {
        let keys = match id {
            KeySetId::Authority(Authority::Cluster) => {
                let keys = read_authority(files, Authority::Cluster, names, now, warnings)?;
                require_consent(files, &keys, accepted_changes)?;
                keys
            }
            KeySetId::Authority(Authority::FrontProxy) if has_front_proxy => {
                read_authority(files, Authority::FrontProxy, names, now, warnings)?
            }
            KeySetId::Authority(authority) => {
                let (certificate, key) = generate_authority(authority, now)?;
                StoredKeys::initial_authority(certificate, key)
            }
            KeySetId::Shared(SharedKeySet::Encryption) => {
                with_pending_rewrite(new_encryption_keys(ENCRYPTION_KEY_NAME.to_owned())?, now)
            }
            // The only other stored set.
            KeySetId::Shared(_service_account) => {
                StoredKeys::initial(read_or_generate_service_account(files, with_snapshot, tokens)?)
            }
        };
        stored.insert(id, keys);
    }

    if files.get(FRONT_PROXY.key).is_some_and(|key| has_cluster_key(files, key)) {
        let problem = "it is the key of the cluster CA; use a separate front-proxy CA";
        return Err(invalid(FRONT_PROXY.key, problem));
    }
    Ok(stored)
}

/// Fails if the provided cluster CA is an intermediate CA that `accepted_changes` does not name.
fn require_consent(files: &Files, ca: &StoredKeys, accepted_changes: &[String]) -> Result<(), ImportError> {
    check_cluster_ca(&ca.bundle(), accepted_changes).map_err(|defect| ImportError::Values {
        message: format!("the CA in {} {defect}", cluster_pair(files).certificate),
        remedy: "then try again".to_owned(),
    })?;
    Ok(())
}

/// Returns the provided service account key. Only a cluster without a snapshot may get a new one.
fn read_or_generate_service_account(
    files: &Files,
    with_snapshot: bool,
    tokens: Option<TokenAlgorithm>,
) -> Result<SharedKeys, ImportError> {
    if let Some(pem) = files.get(SERVICE_ACCOUNT) {
        return read_service_account(pem);
    }
    if with_snapshot {
        let problem = "it is missing, and the tokens of all Pods in the snapshot need it; \
                       copy it from the old cluster's PKI directory";
        return Err(invalid(SERVICE_ACCOUNT, problem));
    }
    Ok(generate_shared_keys(SharedKeySet::ServiceAccount, tokens)?)
}

/// The files of the cluster CA: those of a TLS Secret if its key is present, or else kubeadm's.
fn cluster_pair(files: &Files) -> Pair {
    if files.contains_key(TLS_SECRET.key) { TLS_SECRET } else { CLUSTER }
}

/// Whether `key` is the key of the provided cluster CA, in any format.
pub(crate) fn has_cluster_key(files: &Files, key: &str) -> bool {
    let Some(provided) = files.get(cluster_pair(files).key) else { return false };
    match (private_key(provided), private_key(key)) {
        (Ok((own, _)), Ok((other, _))) => own.public_key_pem() == other.public_key_pem(),
        _ => false,
    }
}

/// Returns `keys` in the last stage of a rotation from "key 0", which stands for no encryption. In
/// that stage, cluster-bootstrap rewrites the imported Secrets, which encrypts them.
///
/// The stage normally first waits for requests that still write with the old key. A new control
/// plane has none, so the checkpoint marks that wait as over.
fn with_pending_rewrite(keys: SharedKeys, now: OffsetDateTime) -> StoredKeys {
    let checkpoint = Some(Checkpoint { seconds: REQUEST_TIMEOUT.as_secs(), at: now });
    let rotation = Some(Rotation { checkpoint, ..Rotation::new(0, Stage::Retiring, now) });
    StoredKeys { rotation, ..StoredKeys::initial(keys) }
}

/// Builds the service account key set from the provided private key.
fn read_service_account(text: &str) -> Result<SharedKeys, ImportError> {
    let (key, pem) = private_key(text).map_err(|problem| invalid(SERVICE_ACCOUNT, problem))?;
    if key.algorithm() == &PKCS_ED25519 {
        return Err(invalid(SERVICE_ACCOUNT, "kube-apiserver needs an RSA or ECDSA key"));
    }

    let mut keys = token_key::key_set(&key);
    // Store the provided PEM, because rcgen would label a PKCS#1 key as PKCS#8.
    keys.files.insert(SharedKeySet::SIGNING.to_owned(), pem);
    Ok(keys)
}

/// Reads and validates the provided cluster CA or front-proxy CA.
fn read_authority(
    files: &Files,
    which: Authority,
    names: &ServedNames,
    now: OffsetDateTime,
    warnings: &mut Vec<String>,
) -> Result<StoredKeys, ImportError> {
    let pair = if which == Authority::Cluster { cluster_pair(files) } else { FRONT_PROXY };
    let Pair { certificate: name, key: key_name } = pair;

    let mut text = required(files, name)?.to_owned();
    // In a TLS Secret, `ca.crt` holds the parent.
    if pair == TLS_SECRET
        && let Some(parent) = files.get(CLUSTER.certificate)
    {
        text.push_str(parent);
    }
    let (key, key_pem) =
        private_key(required(files, key_name)?).map_err(|problem| invalid(key_name, problem))?;

    let ca = ProvidedCa::read(&text, key, &names.of(which), now)
        .map_err(|problem| invalid(name, problem))?
        .ok_or_else(|| invalid(name, format!("it has no certificate that matches {key_name}")))?;

    let mut stored = StoredKeys::initial_authority(ca.certificate.clone(), key_pem);
    // Check now that the stores will be able to load this CA.
    SigningAuthority::of(&stored).map_err(|error| invalid(name, error))?;

    if !ca.unrelated.is_empty() {
        warnings.push(format!("{name} has other CAs, which will not be trusted: {:?}", ca.unrelated));
    }
    if which == Authority::Cluster {
        stored.keys.files.insert(StoredKeys::BUNDLE.to_owned(), ca.certificate + &ca.parents);
        if let Some(parent) = ca.missing_parent {
            warnings.push(format!(
                "{name} lacks the parent CA {parent:?}, so clients based on OpenSSL may reject the API \
                 servers; append the parent and import again"
            ));
        }
    }
    Ok(stored)
}

fn required<'a>(files: &'a Files, name: &'static str) -> Result<&'a str, ImportError> {
    files.get(name).map(String::as_str).ok_or_else(|| invalid(name, "it is missing"))
}

fn invalid(file: &'static str, problem: impl std::fmt::Display) -> ImportError {
    ImportError::Provided { file, problem: problem.to_string() }
}
