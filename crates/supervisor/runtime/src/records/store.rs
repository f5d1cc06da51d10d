//! Reads and writes one record.
//!
//! A [`Store`] holds one [`Record`] in a file (local control plane) or in a ConfigMap (management
//! cluster). Every write is a compare-and-swap, and an invalid record is never overwritten.

use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_fs::{FileError, FileLock, read_limited, write_private};
use base_names::labels::recommended;
use base_names::{Component, ReleaseObjects};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::ObjectMeta;
use net::failure::Failure;
use net::management_api::{
    Creation, Followed, ManagementApi, ManagementError, create_only, find, follow, replace,
};

use crate::config::process::Location;
use crate::context::error::RuntimeError;
use crate::context::management::Management;

/// Largest record file, in bytes. The cluster record of five etcd members is below 1 KiB.
const MAX_FILE_SIZE: u64 = 256 * 1024;
/// Longest wait for the lock file. A write takes milliseconds.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// A value that a [`Store`] can hold.
pub trait Record: Sized {
    /// Name in error messages, for example "version record".
    const NAME: &'static str;
    /// Key of the record in its ConfigMap.
    const KEY: &'static str;
    /// The component whose supervisors write the record.
    const COMPONENT: Component;
    /// Says what is wrong with a stored record and how to repair it.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Returns the release that a ConfigMap with this name belongs to, for its labels.
    fn release(config_map: &str) -> Option<ReleaseObjects>;

    /// Parses the stored text.
    fn parse(bytes: &[u8]) -> Result<Self, Self::Error>;

    /// Renders the text that [`Self::parse`] reads.
    fn render(&self) -> Result<String, Self::Error>;
}

impl Management {
    /// Returns the store that a key such as `state.versionRecord` names. Fails if that is a ConfigMap,
    /// and the instance has no access to a management cluster.
    pub fn store<R: Record>(&self, location: Option<&Location>) -> Result<Option<Store<R>>, RuntimeError> {
        Ok(match location {
            Some(Location::Object(name)) => Some(Store::config_map(self.api()?, name)),
            Some(Location::Path(file)) => Some(Store::file(file)),
            None => None,
        })
    }
}

/// A failure to read or write a record. `origin` is the path or the ConfigMap.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the fields")]
pub enum StoreError {
    /// A file operation failed.
    #[error("cannot access the {record}")]
    File { record: &'static str, source: FileError },
    /// The management cluster rejected a request or did not respond.
    #[error("cannot access the {record}: {}", error.summary())]
    ManagementApi { record: &'static str, error: ManagementError },
    /// The ConfigMap belongs to something else.
    #[error("{origin} is not a {record}: it has no key {key}; give the supervisor another ConfigMap name")]
    MissingKey { record: &'static str, origin: String, key: &'static str },
    /// The stored text cannot be used.
    #[error("{origin} is not a valid {record}: {reason}")]
    Invalid { record: &'static str, origin: String, reason: Box<dyn std::error::Error + Send + Sync> },
    /// A record that has to exist does not.
    #[error("the record {origin} does not exist")]
    Missing { origin: String },
    /// Other writers hold the lock or keep changing the record.
    #[error("cannot write the record {origin} because of concurrent writers: {detail}")]
    Contended { origin: String, detail: String },
}

impl StoreError {
    /// Returns this error and its causes, for the status.
    pub fn failure(&self) -> Failure {
        match self {
            Self::ManagementApi { error, .. } => Failure::caused_by(error, self.to_string()),
            other => Failure::of(other),
        }
    }
}

/// The result of [`Store::try_update`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Update {
    /// The new record is stored.
    Written,
    /// The caller chose not to write.
    Skipped,
    /// Another writer changed the record in the meantime. Nothing was written.
    Conflict,
}

impl Update {
    fn of_creation(creation: Creation) -> Self {
        if creation == Creation::Created { Self::Written } else { Self::Conflict }
    }
}

/// The location of one record of type `R`.
#[derive(Debug, Clone)]
pub struct Store<R> {
    backend: Backend,
    record: PhantomData<fn() -> R>,
}

#[derive(Debug, Clone)]
enum Backend {
    /// Replaced atomically under the lock file `<path>.lock`.
    File(PathBuf),
    /// Created without an owner, so that it survives `helm uninstall`.
    ConfigMap {
        api: ManagementApi,
        name: String,
        /// Field manager, unique to this process, so that concurrent creations conflict.
        creator: String,
    },
}

impl<R: Record> Store<R> {
    /// Returns a store in a file that all replicas share.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self { backend: Backend::File(path.into()), record: PhantomData }
    }

    /// Returns a store in a ConfigMap of the management cluster.
    pub fn config_map(api: ManagementApi, name: &str) -> Self {
        let creator = format!("{}-{:032x}", R::COMPONENT.supervisor(), rand::random::<u128>());
        Self { backend: Backend::ConfigMap { api, name: name.to_owned(), creator }, record: PhantomData }
    }

    /// Returns whether a read is a request to the management cluster.
    pub fn is_remote(&self) -> bool {
        matches!(self.backend, Backend::ConfigMap { .. })
    }

    /// Returns the path or the ConfigMap, for messages.
    pub fn origin(&self) -> String {
        match &self.backend {
            Backend::File(path) => path.display().to_string(),
            Backend::ConfigMap { api, name, .. } => format!("ConfigMap {}/{name}", api.namespace()),
        }
    }

    /// Returns the record, or `None` if it does not exist. An invalid record is an error.
    pub async fn read(&self) -> Result<Option<R>, StoreError> {
        match &self.backend {
            Backend::File(path) => self.read_file(path),
            Backend::ConfigMap { api, name, .. } => {
                let found = find::<ConfigMap>(api, name).await.map_err(Self::api_error)?;
                found.map(|map| self.parse_map(&map)).transpose()
            }
        }
    }

    /// Calls `on_change` with what [`Self::read`] would return, now and after each change of the
    /// ConfigMap. It is not called during an outage. For a file, this returns at once.
    pub async fn follow(&self, mut on_change: impl FnMut(Result<Option<R>, StoreError>)) {
        let Backend::ConfigMap { api, name, .. } = &self.backend else { return };
        follow::<ConfigMap>(api, name, |followed| match followed {
            Followed::Present(map) => on_change(self.parse_map(&map).map(Some)),
            Followed::Absent => on_change(Ok(None)),
            Followed::Unavailable(_) => {}
        })
        .await;
    }

    /// Makes one compare-and-swap attempt. `next` receives the stored record, if any, and returns
    /// the record to write, or `None` to leave the store unchanged.
    pub async fn try_update(&self, next: impl FnOnce(Option<R>) -> Option<R>) -> Result<Update, StoreError> {
        match &self.backend {
            Backend::File(path) => {
                let _lock = self.lock(path).await?;
                let Some(record) = next(self.read_file(path)?) else { return Ok(Update::Skipped) };
                let text = record.render().map_err(|reason| self.invalid(reason))?;
                write_private(path, text.as_bytes()).map_err(Self::file_error)?;
                Ok(Update::Written)
            }
            Backend::ConfigMap { api, name, creator } => {
                let found = find::<ConfigMap>(api, name).await.map_err(Self::api_error)?;
                let stored = found.as_ref().map(|map| self.parse_map(map)).transpose()?;
                let Some(record) = next(stored) else { return Ok(Update::Skipped) };
                let text = record.render().map_err(|reason| self.invalid(reason))?;

                let exists = found.is_some();
                let mut map = found.unwrap_or_else(|| Self::empty_map(api, name));
                map.data.get_or_insert_default().insert(R::KEY.to_owned(), text);
                let written = if exists {
                    // The object carries the resourceVersion that was read.
                    replace(api, &map).await.map(|_| Update::Written)
                } else {
                    create_only(api, creator, &map).await.map(Update::of_creation)
                };

                match written {
                    Err(error) if error.is_conflict() => Ok(Update::Conflict),
                    other => other.map_err(Self::api_error),
                }
            }
        }
    }

    fn empty_map(api: &ManagementApi, name: &str) -> ConfigMap {
        let metadata = ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some(api.namespace().to_owned()),
            labels: Some(recommended(R::release(name).as_ref(), R::COMPONENT)),
            ..ObjectMeta::default()
        };
        ConfigMap { metadata, ..ConfigMap::default() }
    }

    fn parse_map(&self, map: &ConfigMap) -> Result<R, StoreError> {
        let missing = || StoreError::MissingKey { record: R::NAME, origin: self.origin(), key: R::KEY };
        let text = map.data.as_ref().and_then(|data| data.get(R::KEY)).ok_or_else(missing)?;
        R::parse(text.as_bytes()).map_err(|reason| self.invalid(reason))
    }

    fn read_file(&self, path: &Path) -> Result<Option<R>, StoreError> {
        match read_limited(path, MAX_FILE_SIZE) {
            Ok(bytes) => R::parse(&bytes).map(Some).map_err(|reason| self.invalid(reason)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(Self::file_error(error)),
        }
    }

    async fn lock(&self, path: &Path) -> Result<FileLock, StoreError> {
        let lock = path.with_added_extension("lock");
        FileLock::acquire_within(&lock, LOCK_TIMEOUT).await.map_err(|error| match error {
            FileError::Locked { .. } => {
                StoreError::Contended { origin: self.origin(), detail: error.to_string() }
            }
            other => Self::file_error(other),
        })
    }

    fn invalid(&self, reason: R::Error) -> StoreError {
        StoreError::Invalid { record: R::NAME, origin: self.origin(), reason: Box::new(reason) }
    }

    fn file_error(source: FileError) -> StoreError {
        StoreError::File { record: R::NAME, source }
    }

    fn api_error(error: ManagementError) -> StoreError {
        StoreError::ManagementApi { record: R::NAME, error }
    }
}
