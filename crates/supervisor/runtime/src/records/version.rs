//! The version record: the last version that all API servers of a control plane have run
//! together (`docs/design/settings.md#version-record`). It is stored as plain text, such as `1.37.2`.

use base_names::objects::VERSION_RECORD_KEY;
use base_names::{Component, ReleaseObjects};
use supervisor_flags::{Release, VersionError};

use crate::records::{Record, Store, StoreError, Update};

/// The store of the version record.
pub type VersionRecord = Store<Release>;

/// The stored text is not a version.
#[derive(Debug, thiserror::Error)]
pub enum NotAVersion {
    /// The text has no version.
    #[error("{0}; delete it, and the API servers will write it again")]
    Damaged(VersionError),
    /// The text has further words, which is how a newer format identifies itself.
    #[error("it holds more than a version, so it has a newer format; use a newer version of Pilothouse")]
    Newer,
}

impl Record for Release {
    const NAME: &'static str = "version record";
    const KEY: &'static str = VERSION_RECORD_KEY;
    const COMPONENT: Component = Component::KubeApiserver;
    type Error = NotAVersion;

    fn release(config_map: &str) -> Option<ReleaseObjects> {
        ReleaseObjects::of_version_record(config_map)
    }

    fn parse(bytes: &[u8]) -> Result<Self, NotAVersion> {
        let text = String::from_utf8_lossy(bytes);
        let version = Release::parse(&text).map_err(NotAVersion::Damaged)?;
        if text.split_whitespace().count() == 1 { Ok(version) } else { Err(NotAVersion::Newer) }
    }

    fn render(&self) -> Result<String, NotAVersion> {
        Ok(self.to_string())
    }
}

impl VersionRecord {
    /// Raises the record to at least `version`. Returns `false` if a concurrent writer prevented
    /// that, in which case the caller retries.
    pub async fn raise(&self, version: Release) -> Result<bool, StoreError> {
        let next = |stored: Option<Release>| match stored {
            Some(old) if old >= version => None,
            Some(_) | None => Some(version),
        };
        self.set_with(next).await
    }

    /// Stores the version that `next` derives from the stored one, unless `next` returns `None`.
    /// The patch version may fall, as after a rollback, but a lower minor version is ignored.
    /// Returns `false` if a concurrent writer prevented the write, in which case the caller
    /// retries.
    pub async fn set_with(
        &self,
        next: impl Fn(Option<Release>) -> Option<Release>,
    ) -> Result<bool, StoreError> {
        let change = |stored: Option<Release>| {
            let new = next(stored)?;
            match stored {
                Some(old) if new == old || new.minor() < old.minor() => None,
                _ => Some(new),
            }
        };

        match self.try_update(change).await {
            Ok(Update::Written | Update::Skipped) => Ok(true),
            Ok(Update::Conflict) | Err(StoreError::Contended { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use base_fs::{FileLock, write_private};

    use super::*;

    fn release(text: &str) -> Release {
        Release::parse(text).unwrap()
    }

    #[tokio::test]
    async fn only_the_patch_version_can_fall() {
        let directory = tempfile::tempdir().unwrap();
        let record = VersionRecord::file(directory.path().join("version-record"));
        assert_eq!(record.read().await.unwrap(), None);
        for (version, expected) in
            [("1.36.3", "1.36.3"), ("1.37.2", "1.37.2"), ("1.36.9", "1.37.2"), ("1.37.10", "1.37.10")]
        {
            assert!(record.raise(release(version)).await.unwrap());
            assert_eq!(record.read().await.unwrap(), Some(release(expected)), "{version}");
        }

        for version in ["1.37.2", "1.36.9"] {
            assert!(record.set_with(|_| Some(release(version))).await.unwrap());
            assert_eq!(record.read().await.unwrap(), Some(release("1.37.2")), "{version}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_held_lock_prevents_a_write() {
        let directory = tempfile::tempdir().unwrap();
        let record = VersionRecord::file(directory.path().join("record"));
        let held = FileLock::acquire(&directory.path().join("record.lock")).unwrap();
        assert!(!record.raise(release("1.37.2")).await.unwrap());
        drop(held);
        assert!(record.raise(release("1.37.2")).await.unwrap());
    }

    #[tokio::test]
    async fn an_invalid_record_is_reported_and_never_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("record");
        let record = VersionRecord::file(&path);
        for (text, expected) in [
            ("", "not a valid version record"),
            ("1.36.3 format=2", "newer format"),
            ("newest", "no version in \"newest\""),
        ] {
            write_private(&path, text.as_bytes()).unwrap();
            let error = record.read().await.unwrap_err().to_string();
            assert!(error.contains(expected) && error.contains(path.to_str().unwrap()), "{error}");
            record.raise(release("1.37.2")).await.unwrap_err();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
        }
    }

    #[test]
    fn format_1_is_stable() {
        assert_eq!(<Release as Record>::parse(b"1.37.2").unwrap().render().unwrap(), "1.37.2");
    }
}
