//! Tracks which CAs the child trusts and which CAs signed the certificates that it presents.
//!
//! A file on disk counts as loaded only after a start, or once the child must have reloaded it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base_fs::read_limited;
use net::health::{AuthorityInUse, ReloadBehavior, StatusRegistry};
use pki_certificates::{Authority, CertificateInfo, Profile, bundle_fingerprints};
use tokio::time::Instant;

use crate::{Credentials, Paths};

/// The time after which a child that reloads a changed file is assumed to have loaded it.
/// Components that watch a file also poll it once a minute (k8s.io/apiserver
/// `dynamiccertificates`). Only the poll is reliable, because replacing the file's directory can
/// break the watch.
const RELOAD_INTERVAL: Duration = Duration::from_secs(70);
/// Largest certificate or bundle, in bytes.
const MAX_FILE_SIZE: u64 = 256 * 1024;

/// The CAs that one process has loaded.
#[derive(Debug)]
pub(crate) struct LoadedAuthorities {
    certificates: Vec<(Profile, ReloadBehavior)>,
    bundles: Vec<(Authority, ReloadBehavior)>,
    /// The CAs that come from the certificate authority.
    pub(super) issued: Vec<Authority>,
    paths: Paths,
    registry: StatusRegistry,
    trusted: RefCell<BTreeMap<Authority, Vec<String>>>,
    issuers: RefCell<BTreeMap<Profile, Issuers>>,
}

/// The issuers of one certificate.
#[derive(Debug, Default)]
struct Issuers {
    /// The certificate and bundle from which `on_disk` was computed.
    read: (Vec<u8>, Vec<u8>),
    on_disk: Option<(String, Instant)>,
    in_use: BTreeSet<String>,
}

impl LoadedAuthorities {
    /// Returns a tracker for a supervisor's child.
    pub(crate) fn new(credentials: &Credentials, paths: Paths, registry: StatusRegistry) -> Self {
        let mut bundles = credentials.bundles.to_vec();
        // The supervisor itself reads these on every change, to verify and to request certificates.
        let own = credentials
            .certificates
            .iter()
            .map(|(profile, _)| profile.authority())
            .chain([Authority::Internal]);
        for authority in own {
            if !bundles.iter().any(|(known, _)| *known == authority) {
                bundles.push((authority, ReloadBehavior::OwnClient));
            }
        }
        let certificates = credentials.certificates.to_vec();
        Self {
            certificates,
            bundles,
            issued: Authority::ALL.to_vec(),
            paths,
            registry,
            trusted: RefCell::default(),
            issuers: RefCell::default(),
        }
    }

    /// Returns a tracker for a service. A service reads every file itself.
    pub(crate) fn for_service(credentials: &Credentials, paths: Paths, registry: StatusRegistry) -> Self {
        let mut all = Self::new(credentials, paths, registry);
        all.bundles.iter_mut().for_each(|(_, reload)| *reload = ReloadBehavior::OwnClient);
        all.certificates.iter_mut().for_each(|(_, reload)| *reload = ReloadBehavior::OwnClient);
        all
    }

    /// Marks the files on disk as loaded.
    pub(crate) fn child_starts(&self) {
        for (authority, _) in &self.bundles {
            self.trust(*authority);
        }
        for (profile, _) in &self.certificates {
            self.observe(*profile, Some(Duration::ZERO));
        }
        self.publish();
    }

    pub(crate) fn poll(&self) {
        for (authority, reload) in &self.bundles {
            if *reload == ReloadBehavior::OwnClient {
                self.trust(*authority);
            }
        }
        for (profile, reload) in &self.certificates {
            self.observe(*profile, reload_delay(*profile, *reload));
        }
        self.publish();
    }

    /// Returns whether the child may still present a certificate from a previous issuer.
    pub(crate) fn awaits_reload(&self) -> bool {
        self.issuers.borrow().values().any(|it| it.in_use.len() > 1)
    }

    fn trust(&self, authority: Authority) {
        if let Some(trusted) = bundle_on_disk(&self.paths, authority) {
            self.trusted.borrow_mut().insert(authority, trusted);
        }
    }

    /// Reads the issuer of the certificate on disk. Both the old and the new issuer count as in use
    /// until `within` has passed.
    fn observe(&self, profile: Profile, within: Option<Duration>) {
        let files = self.paths.tls_files(profile, profile.authority());
        let read = |path| read_limited(path, MAX_FILE_SIZE).unwrap_or_default();
        let read = (read(&files.certificate), read(&files.authority));
        let mut issuers = self.issuers.borrow_mut();
        let issuers = issuers.entry(profile).or_default();
        if issuers.read != read {
            let info = CertificateInfo::parse(&read.0, None, Some(&read.1));
            // An untrusted issuer becomes the empty string, which matches no CA.
            let signer = info.map(|info| info.issued_by.unwrap_or_default()).unwrap_or_default();
            if issuers.on_disk.as_ref().is_none_or(|(known, _)| *known != signer) {
                issuers.in_use.insert(signer.clone());
                issuers.on_disk = Some((signer, Instant::now()));
            }
            issuers.read = read;
        }
        if let Some((signer, since)) = &issuers.on_disk
            && within.is_some_and(|within| since.elapsed() >= within)
        {
            issuers.in_use = BTreeSet::from([signer.clone()]);
        }
    }

    fn publish(&self) {
        let issuers = self.issuers.borrow();
        for (authority, _) in &self.bundles {
            let certificates = issuers.iter().filter(|(profile, _)| profile.authority() == *authority);
            let signers: BTreeSet<&String> = certificates.flat_map(|(_, issuers)| &issuers.in_use).collect();
            let in_use = AuthorityInUse {
                trusted: self.trusted.borrow().get(authority).cloned().unwrap_or_default(),
                signed_by: signers.into_iter().cloned().collect(),
            };
            if self.issued.contains(authority) {
                self.registry.authority(authority.name(), in_use);
            } else if !in_use.trusted.is_empty() {
                let in_use = AuthorityInUse { signed_by: Vec::new(), ..in_use };
                self.registry.authority(&format!("files/{authority}"), in_use);
            }
        }
    }
}

/// Returns the fingerprints of a bundle, or `None` if it is unreadable.
pub(crate) fn bundle_on_disk(paths: &Paths, authority: Authority) -> Option<Vec<String>> {
    let bundle = read_limited(&paths.trust(authority), MAX_FILE_SIZE).ok()?;
    bundle_fingerprints(&bundle).ok()
}

/// Returns how long a child may keep using the previous certificate. `None` means until a restart.
fn reload_delay(profile: Profile, reload: ReloadBehavior) -> Option<Duration> {
    match reload {
        ReloadBehavior::Reloads => Some(RELOAD_INTERVAL),
        ReloadBehavior::NeedsRestart => None,
        // A new CA restarts these components, which is faster than their five-minute reload.
        ReloadBehavior::ReloadsLate if profile.is_apiserver_client() => None,
        // kube-apiserver's kubelet client. The operator decides how long kubelets trust an old CA.
        ReloadBehavior::ReloadsLate | ReloadBehavior::OwnClient => Some(Duration::ZERO),
    }
}

#[cfg(test)]
mod tests {
    use base_names::Component;
    use pki_certificates::RuntimeDirectory;
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    struct Ca {
        pem: String,
        issuer: Issuer<'static, KeyPair>,
        fingerprint: String,
    }

    fn ca(name: &str) -> Ca {
        let key = KeyPair::generate().unwrap();
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.distinguished_name.push(DnType::CommonName, name);
        let pem = parameters.self_signed(&key).unwrap().pem();
        let fingerprint = bundle_fingerprints(pem.as_bytes()).unwrap().concat();
        Ca { issuer: Issuer::from_ca_cert_pem(&pem, key).unwrap(), pem, fingerprint }
    }

    const CREDENTIALS: Credentials = Credentials {
        certificates: &[
            (Profile::SchedulerClient, ReloadBehavior::ReloadsLate),
            (Profile::SchedulerServing, ReloadBehavior::Reloads),
        ],
        shared_keys: &[],
        bundles: &[(Authority::FrontProxy, ReloadBehavior::NeedsRestart)],
    };

    #[tokio::test(start_paused = true)]
    async fn files_count_as_loaded_after_a_start_or_after_the_reload_interval() {
        let root = tempfile::tempdir().unwrap();
        let store = RuntimeDirectory::new(root.path());
        store.create().unwrap();
        let (one, two) = (ca("one"), ca("two"));
        let publish = |authority, cas: &[&Ca]| {
            let bundle: String = cas.iter().map(|ca| ca.pem.as_str()).collect();
            base_fs::write_public(&store.trust(authority), bundle.as_bytes()).unwrap();
        };
        let issue = |profile, ca: &Ca| {
            let key = KeyPair::generate().unwrap();
            let certificate = CertificateParams::default().signed_by(&key, &ca.issuer).unwrap();
            store.write_certificate(profile, &certificate.pem(), &key.serialize_pem()).unwrap();
        };
        let registry = StatusRegistry::new("scheduler-0", Component::KubeScheduler, "1");
        let tracked =
            LoadedAuthorities::new(&CREDENTIALS, Paths::new(root.path().to_owned()), registry.clone());
        let reported = |name: &str| registry.document().authorities.remove(name).unwrap();
        let of = |cas: &[&Ca]| cas.iter().map(|ca| ca.fingerprint.clone()).collect::<Vec<_>>();

        for authority in [Authority::Cluster, Authority::FrontProxy] {
            publish(authority, &[&one]);
        }
        for (profile, _) in CREDENTIALS.certificates {
            issue(*profile, &one);
        }
        tracked.child_starts();
        assert_eq!((reported("cluster").trusted, reported("cluster").signed_by), (of(&[&one]), of(&[&one])));
        assert_eq!(reported("front-proxy").trusted, of(&[&one]));

        for authority in [Authority::Cluster, Authority::FrontProxy] {
            publish(authority, &[&one, &two]);
        }
        tracked.poll();
        assert_eq!(reported("cluster").trusted, of(&[&one, &two]), "only the supervisor reads this bundle");
        assert_eq!(
            reported("front-proxy").trusted,
            of(&[&one]),
            "the child reads this bundle only at startup"
        );

        for (profile, _) in CREDENTIALS.certificates {
            issue(*profile, &two);
        }
        tracked.poll();
        let mut both = of(&[&one, &two]);
        both.sort_unstable();
        assert_eq!(reported("cluster").signed_by, both);
        assert!(tracked.awaits_reload());
        tokio::time::advance(RELOAD_INTERVAL).await;
        tracked.poll();
        assert_eq!(reported("cluster").signed_by, both, "the client certificate is reloaded late");
        tracked.child_starts();
        assert_eq!(reported("cluster").signed_by, of(&[&two]));
        assert!(!tracked.awaits_reload());
        assert_eq!(reported("front-proxy").trusted, of(&[&one, &two]));

        publish(Authority::Cluster, &[&one]);
        tracked.child_starts();
        assert_eq!(reported("cluster").signed_by, [String::new()], "the issuer is not trusted");
    }
}
