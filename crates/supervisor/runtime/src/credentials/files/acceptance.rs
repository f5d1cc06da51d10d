//! Decides whether files may replace the copies that the child uses. No I/O.

use std::collections::BTreeSet;
use std::path::PathBuf;

use pki_certificates::provided::{
    Defect, check_cluster_ca, check_version, public_keys, token_public_key, trust_anchor, validity,
};
use pki_certificates::{Authority, Changed, Profile, SharedKeySet, Usage, pem_blocks};
use supervisor_flags::{EncryptionKeyError, encryption_keys};
use time::OffsetDateTime;

use super::inputs::FileInput;
use super::switch::{Switch, keeps_all, only_in, shares_a_ca};

/// The position of an input's main file among its paths and texts: the bundle, the certificate, the
/// encryption keys, or the key that signs tokens.
pub(super) const MAIN_FILE: usize = 0;
/// The position of the private key, if the main file is a certificate.
pub(super) const KEY_FILE: usize = 1;

/// A file that does not replace a valid copy.
#[derive(Debug, thiserror::Error)]
#[error("{} {problem}", path.display())]
pub(super) struct Rejection {
    path: PathBuf,
    problem: Problem,
}

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error(transparent)]
    Defect(#[from] Defect),
    #[error("is not signed by a trusted, valid CA; check its issuer, and include the intermediate CAs")]
    Untrusted,
    #[error("would fail TLS verification ({0}); issue a leaf certificate that its CAs permit")]
    Tls(String),
    #[error("has a new CA; it is used as soon as the child is ready with the new trust bundle")]
    TooEarly,
    #[error(
        "drops a CA that is in use; keep the old CA next to the new one until all certificates are replaced"
    )]
    DropsAuthority,
    #[error("drops a CA that is in use for one with another name; if that is a mistake, undo it before {0}")]
    UnrelatedAuthority(OffsetDateTime),
    #[error(
        "would invalidate all tokens; keep the previous public key in verify.pub or \
         --service-account-key-file"
    )]
    DropsTokenKey,
    #[error("would make data unreadable; add the new key last, and list it first in a second step")]
    DropsEncryptionKey,
    #[error("is invalid: {0}; correct it")]
    Encryption(#[from] EncryptionKeyError),
}

impl Rejection {
    /// Rejects the file that has this `index` among the files of `input`.
    fn new(input: &FileInput, index: usize, problem: impl Into<Problem>) -> Self {
        let path = input.paths.iter().chain(&input.optional).nth(index).cloned().unwrap_or_default();
        Self { path, problem: problem.into() }
    }

    /// Returns whether the child would start and serve with the file
    /// (`docs/design/supervisors.md#conditions-for-a-start`).
    pub(super) fn is_survivable(&self, input: &FileInput) -> bool {
        let (Changed::Certificate(profile), Problem::Defect(defect)) = (input.item, &self.problem) else {
            return false;
        };
        match defect {
            // The child exits if it cannot load the certificate and its key.
            Defect::Malformed | Defect::Key | Defect::KeyMismatch => false,
            // The supervisor's probes depend on this certificate.
            _ if input.must_be_trusted => false,
            // Only the connections that verify this name fail.
            Defect::Name(_) => true,
            // The API server needs these two only to reach kubelets and aggregated API servers.
            _ => matches!(profile, Profile::ApiserverKubeletClient | Profile::ApiserverFrontProxyClient),
        }
    }
}

/// The runtime directory, as far as it concerns one input.
#[derive(Debug)]
pub(super) struct Current {
    /// The input's copies, if a working child depends on them. Otherwise empty.
    pub(super) in_use: Vec<String>,
    /// The trust bundle of the input's CA.
    pub(super) bundle: String,
    /// Whether the child is ready and has loaded that bundle.
    pub(super) bundle_is_loaded: bool,
    /// The certificates that belong to that bundle.
    pub(super) certificates: Vec<String>,
    /// The switch of that bundle to another CA, if one is scheduled.
    pub(super) switch: Option<Switch>,
    pub(super) now: OffsetDateTime,
}

/// Returns the new content of the input's copies. `texts` has the content of each of its paths.
pub(super) fn accept(
    input: &FileInput,
    texts: &[String],
    current: &Current,
) -> Result<Vec<String>, Rejection> {
    let blame_main_file = |problem: Problem| Rejection::new(input, MAIN_FILE, problem);

    match input.item {
        Changed::Bundle(_) => accept_bundle(&texts[MAIN_FILE], current).map_err(blame_main_file),
        Changed::Certificate(profile) => {
            check_pair(input, texts, current.now)?;
            accept_certificate(profile, input, texts, current).map_err(blame_main_file)
        }
        Changed::Keys(SharedKeySet::ClusterSigning) => {
            check_pair(input, texts, current.now)?;
            accept_cluster_signing(input, texts).map_err(blame_main_file)
        }
        Changed::Keys(SharedKeySet::Encryption) => accept_encryption(texts, current).map_err(blame_main_file),
        Changed::Keys(SharedKeySet::ServiceAccount) => accept_service_account(input, texts, current),
    }
}

/// Checks a certificate and its key. A rejection names the one of the two files that has the defect.
fn check_pair(input: &FileInput, texts: &[String], now: OffsetDateTime) -> Result<(), Rejection> {
    match input.requirements.check(&texts[MAIN_FILE], &texts[KEY_FILE], now) {
        Ok(()) => Ok(()),
        Err(defect @ (Defect::Key | Defect::KeyMismatch)) => Err(Rejection::new(input, KEY_FILE, defect)),
        Err(defect) => Err(Rejection::new(input, MAIN_FILE, defect)),
    }
}

/// Returns the bundle to use now: the CAs in `new`, and the old CAs that stay trusted.
fn accept_bundle(new: &str, current: &Current) -> Result<Vec<String>, Problem> {
    check_well_formed(new)?;

    let mut cas = pem_blocks(new, "CERTIFICATE");
    if let Some(old) = current.in_use.first().filter(|it| validity(it).is_ok()) {
        cas.extend(still_trusted(old, new, current)?);
    }
    Ok(vec![cas.concat()])
}

/// Fails unless the certificates in `bundle` and the public keys of all its blocks can be parsed.
fn check_well_formed(bundle: &str) -> Result<(), Defect> {
    validity(bundle)?;
    public_keys(bundle)?;
    Ok(())
}

/// Returns the CAs of the bundle `old` that stay trusted next to those in `new`.
fn still_trusted(old: &str, new: &str, current: &Current) -> Result<Vec<String>, Problem> {
    let drops_only_unused = keeps_all(old, new, &current.certificates, current.now);
    let Some(switch) = current.switch.as_ref().filter(|it| it.leads_to(new)) else {
        // Without a switch, `new` replaces `old` at once, so the two must overlap.
        require(drops_only_unused && shares_a_ca(old, new), Problem::DropsAuthority)?;
        return Ok(Vec::new());
    };

    // A switch starts late if the new CA has another name, so that the operator can undo a mistake.
    require(current.now >= switch.start, Problem::UnrelatedAuthority(switch.start))?;
    if current.now < switch.end {
        return Ok(only_in(old, new));
    }

    // The switch has ended.
    if drops_only_unused {
        return Ok(Vec::new());
    }

    // Certificates in use still need an old CA. They can change only once the new CA is trusted, so add it
    // if the copy lacks it. After that, the bundle is rejected until they have changed.
    let is_new_ca_trusted = only_in(new, old).is_empty();
    if is_new_ca_trusted { Err(Problem::DropsAuthority) } else { Ok(only_in(old, new)) }
}

/// Returns the certificate and key to use now.
fn accept_certificate(
    profile: Profile,
    input: &FileInput,
    texts: &[String],
    current: &Current,
) -> Result<Vec<String>, Problem> {
    let chain = texts[MAIN_FILE].as_str();

    // The supervisor's own clients use these certificates, and rustls requires X.509 v3. Only the child
    // uses the others, and Go accepts any version.
    if input.must_be_trusted || profile.authority() == Authority::Etcd || profile.is_apiserver_client() {
        check_version(chain)?;
    }

    // A trusted, unexpired certificate may be replaced only by another trusted one.
    let unexpired_copy =
        current.in_use.first().filter(|it| validity(it).is_ok_and(|(_, end)| current.now < end));
    let old_ca = unexpired_copy.and_then(|it| trust_anchor(it, &current.bundle, current.now));
    let new_ca = trust_anchor(chain, &current.bundle, current.now);
    if input.must_be_trusted || old_ca.is_some() {
        require(new_ca.is_some(), Problem::Untrusted)?;
    }

    if input.must_be_trusted && input.requirements.usages.contains(&Usage::Server) {
        // Otherwise the supervisor's probes would fail, and it would kill a working child.
        net::tls::verify_server(chain.as_bytes(), current.bundle.as_bytes(), current.now.into())
            .map_err(|error| Problem::Tls(base_telemetry::error_chain(&error)))?;
    }

    let changes_ca = old_ca.is_some() && old_ca != new_ca;
    if changes_ca {
        // Keep the old certificate until the midpoint of a switch: the peers may not trust the new CA yet.
        if current.switch.as_ref().is_some_and(|it| current.now < it.midpoint()) {
            return Ok(current.in_use.clone());
        }
        require(current.bundle_is_loaded, Problem::TooEarly)?;
    }
    Ok(texts.to_vec())
}

/// Returns the certificate and key with which kube-controller-manager signs.
fn accept_cluster_signing(input: &FileInput, texts: &[String]) -> Result<Vec<String>, Problem> {
    check_cluster_ca(&texts[MAIN_FILE], &input.accepted_changes)?;

    // kube-controller-manager rejects a chain.
    let first = pem_blocks(&texts[MAIN_FILE], "CERTIFICATE").into_iter().next().unwrap_or_default();
    Ok(vec![first, texts[KEY_FILE].clone()])
}

/// Returns the encryption keys to use now. The first key encrypts, so the old list and the new list must
/// each have the other's first key. [`encryption_keys`] rejects an empty list.
fn accept_encryption(texts: &[String], current: &Current) -> Result<Vec<String>, Problem> {
    let new = encryption_keys(texts[MAIN_FILE].as_bytes())?;
    if let Some(Ok(old)) = current.in_use.first().map(|it| encryption_keys(it.as_bytes())) {
        require(new.contains(&old[0]) && old.contains(&new[0]), Problem::DropsEncryptionKey)?;
    }
    Ok(texts.to_vec())
}

/// Returns the public keys that verify tokens, and the key that signs them. `texts` has the signing key
/// first, and then the files with other accepted keys.
fn accept_service_account(
    input: &FileInput,
    texts: &[String],
    current: &Current,
) -> Result<Vec<String>, Rejection> {
    // Only keys are copied, so a renewed certificate with the same key causes no restart.
    let signing =
        token_public_key(&texts[MAIN_FILE]).map_err(|defect| Rejection::new(input, MAIN_FILE, defect))?;
    let mut keys = BTreeSet::from([signing]);
    for (index, text) in texts.iter().enumerate().skip(1) {
        keys.extend(public_keys(text).map_err(|defect| Rejection::new(input, index, defect))?);
    }

    // The last copy is the signing key in use. The tokens that it has signed must stay valid.
    let previous = current.in_use.last().and_then(|key| token_public_key(key).ok());
    if previous.is_some_and(|key| !keys.contains(&key)) {
        return Err(Rejection::new(input, MAIN_FILE, Problem::DropsTokenKey));
    }
    Ok(vec![keys.into_iter().collect(), texts[MAIN_FILE].clone()])
}

fn require(is_met: bool, problem: Problem) -> Result<(), Problem> {
    if is_met { Ok(()) } else { Err(problem) }
}
