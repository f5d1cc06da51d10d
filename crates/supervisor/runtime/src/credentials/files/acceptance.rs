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
        "would invalidate all tokens; keep the previous public key in verify.pub or --service-account-key-file"
    )]
    DropsTokenKey,
    #[error("would make data unreadable; add the new key last, and list it first in a second step")]
    DropsEncryptionKey,
    #[error("is invalid: {0}; correct it")]
    Encryption(#[from] EncryptionKeyError),
}

impl Rejection {
    /// Returns whether the child would start and serve with the file (`docs/design/supervisors.md#conditions-for-a-start`).
    pub(super) fn is_survivable(&self, input: &FileInput) -> bool {
        let (Changed::Certificate(profile), Problem::Defect(defect)) = (input.item, &self.problem) else {
            return false;
        };
        match defect {
            // The child exits if it cannot load the pair. The supervisor's probes need a trusted one.
            Defect::Malformed | Defect::Key | Defect::KeyMismatch => false,
            _ if input.must_be_trusted => false,
            Defect::Name(_) => true,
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
    let reject = |index: usize, problem| Rejection {
        path: input.paths.iter().chain(&input.optional).nth(index).cloned().unwrap_or_default(),
        problem,
    };
    let check_pair = || {
        let checked = input.requirements.check(&texts[0], &texts[1], current.now);
        checked.map_err(|it| reject(usize::from(matches!(it, Defect::Key | Defect::KeyMismatch)), it.into()))
    };
    let certificates = pem_blocks(&texts[0], "CERTIFICATE");
    let accepted = match input.item {
        Changed::Bundle(_) => bundle(&texts[0], current).map(|kept| vec![certificates.concat() + &kept]),
        Changed::Certificate(profile) => {
            check_pair()?;
            // The supervisor's own clients use these. Go accepts any version.
            if input.must_be_trusted
                || profile.authority() == Authority::Etcd
                || profile.is_apiserver_client()
            {
                check_version(&texts[0]).map_err(|it| reject(0, it.into()))?;
            }
            certificate(input, texts, current)
        }
        Changed::Keys(SharedKeySet::ClusterSigning) => {
            check_pair()?;
            check_cluster_ca(&texts[0], &input.accepted_changes).map_err(|it| reject(0, it.into()))?;
            // kube-controller-manager rejects a chain.
            Ok(vec![certificates.into_iter().take(1).collect(), texts[1].clone()])
        }
        Changed::Keys(SharedKeySet::Encryption) => encryption(&texts[0], current).map(|()| texts.to_vec()),
        Changed::Keys(SharedKeySet::ServiceAccount) => {
            // Only keys are copied, so a renewed certificate with the same key causes no restart.
            let mut keys = BTreeSet::from([token_public_key(&texts[0]).map_err(|it| reject(0, it.into()))?]);
            for (index, text) in texts.iter().enumerate().skip(1) {
                keys.extend(public_keys(text).map_err(|it| reject(index, it.into()))?);
            }
            let previous = current.in_use.last().and_then(|key| token_public_key(key).ok());
            require(previous.is_none_or(|key| keys.contains(&key)), Problem::DropsTokenKey)
                .map(|()| vec![keys.into_iter().collect(), texts[0].clone()])
        }
    };
    accepted.map_err(|problem| reject(0, problem))
}

/// Returns the old CAs that stay trusted next to those in `new`.
fn bundle(new: &str, current: &Current) -> Result<String, Problem> {
    validity(new)?;
    public_keys(new)?;
    let Some(old) = current.in_use.first().filter(|it| validity(it).is_ok()) else {
        return Ok(String::new());
    };
    let is_unused = keeps_all(old, new, &current.certificates, current.now);
    let Some(switch) = current.switch.as_ref().filter(|it| it.leads_to(new)) else {
        return require(is_unused && shares_a_ca(old, new), Problem::DropsAuthority).map(|()| String::new());
    };
    require(current.now >= switch.start, Problem::UnrelatedAuthority(switch.start))?;
    // Even after the end, the certificates can change only once the new CA is trusted.
    if current.now < switch.end || !(is_unused || only_in(new, old).is_empty()) {
        return Ok(only_in(old, new).concat());
    }
    require(is_unused, Problem::DropsAuthority).map(|()| String::new())
}

/// Returns the certificate and key to use now.
fn certificate(input: &FileInput, texts: &[String], current: &Current) -> Result<Vec<String>, Problem> {
    let chain = texts[0].as_str();
    let in_use = current.in_use.first().filter(|it| validity(it).is_ok_and(|(_, end)| current.now < end));
    let anchor = |chain: &str| trust_anchor(chain, &current.bundle, current.now);
    let (old, new) = (in_use.and_then(|it| anchor(it)), anchor(chain));
    require(new.is_some() || (old.is_none() && !input.must_be_trusted), Problem::Untrusted)?;
    if input.must_be_trusted && input.requirements.usages.contains(&Usage::Server) {
        // Otherwise the supervisor's probes would fail, and it would kill a working child.
        net::tls::verify_server(chain.as_bytes(), current.bundle.as_bytes(), current.now.into())
            .map_err(|error| Problem::Tls(base_telemetry::error_chain(&error)))?;
    }
    if old.is_some() && old != new {
        if current.switch.as_ref().is_some_and(|it| current.now < it.midpoint()) {
            return Ok(current.in_use.clone());
        }
        require(current.bundle_is_loaded, Problem::TooEarly)?;
    }
    Ok(texts.to_vec())
}

fn encryption(new: &str, current: &Current) -> Result<(), Problem> {
    let new = encryption_keys(new.as_bytes())?;
    let Some(Ok(old)) = current.in_use.first().map(|it| encryption_keys(it.as_bytes())) else {
        return Ok(());
    };
    require(new.contains(&old[0]) && old.contains(&new[0]), Problem::DropsEncryptionKey)
}

fn require(is_met: bool, problem: Problem) -> Result<(), Problem> {
    if is_met { Ok(()) } else { Err(problem) }
}
