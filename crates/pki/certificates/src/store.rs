//! Reads and atomically writes certificates, trust bundles and shared keys in a runtime directory.

use std::path::{Path, PathBuf};

use base_fs::{FileError, read_limited, read_private, replace_directory, write_public};
use base_names::files;

use crate::x509::{CertificateInfo, ParseError, bundle_certificates, pem_blocks};
use crate::{Authority, Observed, Profile, PublishedGenerations, SharedKeySet, SharedKeys, with_parents};

/// Maximum size of a certificate, key or bundle file in bytes.
pub(crate) const MAX_FILE_SIZE: u64 = 256 * 1024;

/// The paths of a certificate and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// PEM chain.
    pub certificate: PathBuf,
    /// PEM private key.
    pub key: PathBuf,
}

/// The published generations cannot be read.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum GenerationsError {
    #[error(transparent)]
    File(FileError),
    #[error("{} is damaged; check that the certificate authority runs, which publishes it again", path.display())]
    Damaged { path: PathBuf, source: serde_json::Error },
}

/// The runtime directory of one instance. It contains `certificates/<profile>/`,
/// `trust/<authority>.crt` and `keys/<set>/`.
#[derive(Debug, Clone)]
pub struct RuntimeDirectory {
    root: PathBuf,
}

impl RuntimeDirectory {
    /// Wraps the path without accessing it.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    /// Creates the subdirectories with mode 0700.
    pub fn create(&self) -> Result<(), FileError> {
        for directory in [files::CERTIFICATES, files::TRUST, files::KEYS] {
            base_fs::create_private_directory(&self.root.join(directory))?;
        }
        Ok(())
    }

    /// The paths of a profile's certificate and key.
    pub fn certificate(&self, profile: Profile) -> CertificateFiles {
        let directory = self.certificate_directory(profile);
        CertificateFiles {
            certificate: directory.join(files::LEAF_CERTIFICATE),
            key: directory.join(files::LEAF_KEY),
        }
    }

    /// The path of the local copy of a CA's trust bundle.
    pub fn trust(&self, authority: Authority) -> PathBuf {
        self.root.join(files::TRUST).join(authority.bundle())
    }

    /// The path of the cluster CA's bundle with its parents, for clients of the API servers.
    pub fn cluster_chain(&self) -> PathBuf {
        self.root.join(files::TRUST).join("cluster-chain.pem")
    }

    /// The path of a file in a shared key set.
    pub fn shared_key(&self, set: SharedKeySet, file: &str) -> PathBuf {
        self.keys_directory(set).join(file)
    }

    /// Reads a certificate and its key. Files that other users can access count as unreadable, so
    /// they get replaced.
    pub fn observe(&self, profile: Profile) -> Observed {
        match self.read_certificate(profile) {
            Ok(info) => Observed::Certificate(info),
            Err(Unreadable::File(error)) if error.is_not_found() => Observed::Missing,
            Err(error) => Observed::Unreadable(error.to_string()),
        }
    }

    fn read_certificate(&self, profile: Profile) -> Result<CertificateInfo, Unreadable> {
        let paths = self.certificate(profile);
        let certificate = read_private(&paths.certificate, MAX_FILE_SIZE)?;
        let key = read_private(&paths.key, MAX_FILE_SIZE)?;
        let bundle = read_limited(&self.trust(profile.authority()), MAX_FILE_SIZE)?;
        Ok(CertificateInfo::parse(&certificate, Some(&key), Some(&bundle))?)
    }

    /// Replaces a certificate and its key atomically.
    pub fn write_certificate(
        &self,
        profile: Profile,
        certificate_pem: &str,
        key_pem: &str,
    ) -> Result<(), FileError> {
        replace_directory(
            &self.certificate_directory(profile),
            &[
                (files::LEAF_CERTIFICATE.to_owned(), certificate_pem.as_bytes().to_vec()),
                (files::LEAF_KEY.to_owned(), key_pem.as_bytes().to_vec()),
            ],
        )
    }

    /// The generation of the stored key set, or `None` if the set is missing or incomplete.
    pub fn key_generation(&self, set: SharedKeySet) -> Option<u64> {
        for file in set.files() {
            let content = read_private(&self.shared_key(set, file), MAX_FILE_SIZE).ok()?;
            if content.is_empty() {
                return None;
            }
        }

        let text = read_private(&self.shared_key(set, SharedKeySet::GENERATION), MAX_FILE_SIZE).ok()?;
        str::from_utf8(&text).ok()?.trim().parse().ok()
    }

    /// Replaces all files of a shared key set atomically.
    pub fn write_keys(&self, set: SharedKeySet, keys: &SharedKeys) -> Result<(), FileError> {
        let mut contents: Vec<(String, Vec<u8>)> =
            keys.files.iter().map(|(name, content)| (name.clone(), content.as_bytes().to_vec())).collect();
        contents.push((SharedKeySet::GENERATION.to_owned(), keys.generation.to_string().into_bytes()));
        replace_directory(&self.keys_directory(set), &contents)
    }

    /// Reads the published generations. Without a certificate authority there is no file, and the result
    /// is empty.
    pub fn read_generations(published: &Path) -> Result<PublishedGenerations, GenerationsError> {
        let path = published.join(files::GENERATIONS);
        match read_limited(&path, MAX_FILE_SIZE) {
            Ok(content) => {
                serde_json::from_slice(&content).map_err(|source| GenerationsError::Damaged { path, source })
            }
            Err(error) if error.is_not_found() => Ok(PublishedGenerations::default()),
            Err(error) => Err(GenerationsError::File(error)),
        }
    }

    /// Like [`Self::read_generations`], for a caller that only waits for a request or a higher number. An
    /// unreadable file has neither.
    pub fn published_generations(published: &Path) -> PublishedGenerations {
        Self::read_generations(published).unwrap_or_default()
    }

    /// Whether writing `keys` would change any of the files in `names`. An unreadable file counts as
    /// missing.
    pub(crate) fn would_change(&self, set: SharedKeySet, names: &[&str], keys: &SharedKeys) -> bool {
        names.iter().any(|name| {
            let stored = read_private(&self.shared_key(set, name), MAX_FILE_SIZE).ok();
            stored.as_deref() != keys.files.get(*name).map(String::as_bytes)
        })
    }

    /// Validates and copies a CA's published bundle. Returns whether the copy changed.
    pub(crate) fn copy_bundle(&self, authority: Authority, published: &Path) -> Result<bool, BundleError> {
        let origin = published.join(authority.bundle());
        let bundle = read_limited(&origin, MAX_FILE_SIZE)?;

        let mut outdated = self.bundle_copies(authority, &String::from_utf8_lossy(&bundle));
        outdated.retain(|copy| !copy.is_on_disk());
        if outdated.is_empty() {
            return Ok(false);
        }

        // An empty or malformed bundle must not replace the copies.
        if let Err(source) = bundle_certificates(&bundle) {
            return Err(BundleError::Content { path: origin, source });
        }
        for copy in &outdated {
            write_public(&copy.path, copy.pem.as_bytes())?;
        }
        Ok(true)
    }

    /// Returns the copies to keep of a published bundle, in the order in which to write them.
    fn bundle_copies(&self, authority: Authority, bundle: &str) -> Vec<BundleCopy> {
        let mut copies = Vec::new();
        // The chain comes first, so that a child that starts with a new bundle has its chain too.
        if authority == Authority::Cluster {
            copies.push(BundleCopy { path: self.cluster_chain(), pem: with_parents(bundle) });
        }

        // The CA's parents have another PEM label. This copy omits them, because it also verifies
        // clients.
        let without_parents = pem_blocks(bundle, "CERTIFICATE").concat();
        copies.push(BundleCopy { path: self.trust(authority), pem: without_parents });
        copies
    }

    /// Whether a valid copy of a CA's bundle exists.
    pub(crate) fn has_bundle(&self, authority: Authority) -> bool {
        read_limited(&self.trust(authority), MAX_FILE_SIZE)
            .is_ok_and(|bundle| bundle_certificates(&bundle).is_ok())
    }

    fn certificate_directory(&self, profile: Profile) -> PathBuf {
        self.root.join(files::CERTIFICATES).join(profile.name())
    }

    fn keys_directory(&self, set: SharedKeySet) -> PathBuf {
        self.root.join(files::KEYS).join(set.name())
    }
}

/// A file that is derived from a published bundle, and the content that it should have.
struct BundleCopy {
    path: PathBuf,
    pem: String,
}

impl BundleCopy {
    /// Whether the file can be read, and already has this content.
    fn is_on_disk(&self) -> bool {
        read_limited(&self.path, MAX_FILE_SIZE).is_ok_and(|content| content == self.pem.as_bytes())
    }
}

/// A published bundle could not be copied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BundleError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("invalid trust bundle {}: {source}", path.display())]
    Content { path: PathBuf, source: ParseError },
}

/// Why a stored certificate, its key or its trust bundle cannot be used.
#[derive(Debug, thiserror::Error)]
enum Unreadable {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Content(#[from] ParseError),
}
