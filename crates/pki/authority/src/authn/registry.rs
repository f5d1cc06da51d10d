//! The registry of callers on one machine: one file (mode 0600) per instance, with its token
//! hashes.
//!
//! The files are read for every request. A malformed or insecure file is skipped without affecting
//! the other callers.

use std::path::{Path, PathBuf};

use base_fs::{FileError, ensure_private, read_private, write_private};
use base_names::Component;
use pki_certificates::SubjectAltName;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::authn::token::TokenHash;
use crate::authn::{Authenticator, AuthnError, Caller};

/// Maximum size of a registry file in bytes.
const MAX_FILE_SIZE: u64 = 64 * 1024;
const EXTENSION: &str = "json";

/// The registry file of one caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) component: Component,
    pub(crate) instance: String,
    pub(crate) tokens: Vec<KnownToken>,
    #[serde(default)]
    pub(crate) names: Vec<String>,
}

/// A registered token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownToken {
    pub(crate) sha256: TokenHash,
    #[serde(with = "time::serde::rfc3339")]
    pub(crate) expires: OffsetDateTime,
}

/// A caller cannot be enrolled or authenticated.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum RegistryError {
    /// A file or directory cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// The directory cannot be listed.
    #[error("cannot list the callers in {}", path.display())]
    List {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// A registry file is malformed.
    #[error(
        "{} is not a valid registry file; remove it, and `pilothouse up` will recreate it",
        path.display()
    )]
    Content {
        path: PathBuf,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The instance name cannot be used as a file name and certificate subject.
    #[error("invalid instance name {name:?}; use lowercase letters, digits and -")]
    Name { name: String },
    /// The caller was never enrolled.
    #[error("{instance} is not enrolled in {}", directory.display())]
    NotEnrolled {
        instance: String,
        /// The registry directory.
        directory: PathBuf,
    },
    /// The system's random number generator failed.
    #[error("cannot generate a token for {instance}: the random number generator failed")]
    Randomness { instance: String },
}

/// Authenticates callers against a registry directory (mode 0700).
#[derive(Debug, Clone)]
pub struct EmbeddedCallers {
    directory: PathBuf,
}

impl EmbeddedCallers {
    /// Uses the registry in `directory`. Performs no I/O.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self { directory: directory.into() }
    }

    fn find_caller(&self, bearer: &str, now: OffsetDateTime) -> Result<Caller, AuthnError> {
        let unavailable = |error: RegistryError| AuthnError::Unavailable(error.into());
        ensure_private(&self.directory).map_err(|error| unavailable(error.into()))?;

        let requested = TokenHash::of(bearer);
        let mut unusable = Vec::new();
        let mut found = None;
        for path in entry_paths(&self.directory).map_err(unavailable)? {
            let read = Entry::read(&path).and_then(|entry| Ok((entry.caller(&path)?, entry.tokens)));
            let (caller, tokens) = match read {
                Ok(registered) => registered,
                Err(error) => {
                    unusable.push(base_telemetry::error_chain(&error));
                    continue;
                }
            };

            // Compare all hashes even after a match, so that timing does not reveal the caller.
            for token in &tokens {
                if token.sha256.is(&requested) {
                    found = Some((caller.clone(), token.expires));
                }
            }
        }

        match found {
            Some((caller, expires)) if now < expires => Ok(caller),
            Some((caller, expired)) => Err(AuthnError::Expired { instance: caller.instance, expired }),
            None => Err(AuthnError::Unknown { unusable }),
        }
    }
}

impl Authenticator for EmbeddedCallers {
    async fn authenticate(&self, bearer: &str, now: OffsetDateTime) -> Result<Caller, AuthnError> {
        self.find_caller(bearer, now)
    }
}

impl Entry {
    pub(crate) fn path(directory: &Path, instance: &str) -> Result<PathBuf, RegistryError> {
        // A DNS name is a safe file name: it has no slash and no leading dot.
        match instance.parse() {
            Ok(SubjectAltName::Dns(name)) if name == instance => {
                Ok(directory.join(format!("{instance}.{EXTENSION}")))
            }
            _ => Err(RegistryError::Name { name: instance.to_owned() }),
        }
    }

    pub(crate) fn read(path: &Path) -> Result<Self, RegistryError> {
        let content = read_private(path, MAX_FILE_SIZE)?;
        serde_json::from_slice(&content)
            .map_err(|source| RegistryError::Content { path: path.to_owned(), source: source.into() })
    }

    pub(crate) fn write(&self, path: &Path) -> Result<(), RegistryError> {
        let content = serde_json::to_vec_pretty(self)
            .map_err(|source| RegistryError::Content { path: path.to_owned(), source: source.into() })?;
        Ok(write_private(path, &content)?)
    }

    fn caller(&self, path: &Path) -> Result<Caller, RegistryError> {
        let wrong = |source: pki_certificates::InvalidName| RegistryError::Content {
            path: path.to_owned(),
            source: source.into(),
        };
        let names = self.names.iter().map(|name| name.parse()).collect::<Result<_, _>>().map_err(wrong)?;
        Ok(Caller { component: self.component, instance: self.instance.clone(), names })
    }
}

fn entry_paths(directory: &Path) -> Result<Vec<PathBuf>, RegistryError> {
    let failed = |source| RegistryError::List { path: directory.to_owned(), source };
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        // Files that are still being written have a leading dot.
        let hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        if !hidden && path.extension().is_some_and(|extension| extension == EXTENSION) {
            paths.push(path);
        }
    }

    paths.sort();
    Ok(paths)
}
