//! The stored settings of the backup, and the check of a new store.

use std::path::{Path, PathBuf};
use std::time::Duration;

use backup_store::{Store, StoreConfig, StoreUrl};
use pki_age::Recipient;
use serde::{Deserialize, Serialize};

use crate::settings::{OrNone, SettingsError, one_or};

/// The backup flags of `up` as given. An absent flag keeps its stored value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestedBackup {
    /// The store. A directory must be absolute. `none` turns the backup off.
    pub url: Option<OrNone<StoreUrl>>,
    /// The public keys to which the key bundle is encrypted.
    pub recipients: Vec<Recipient>,
    /// The absolute path of the directory with the store's credentials.
    pub credentials: Option<OrNone<PathBuf>>,
    /// The absolute path of the store's CA certificates.
    pub ca_file: Option<OrNone<PathBuf>>,
    /// How long every state stays restorable.
    pub retention: Option<Duration>,
}

/// The validated settings of the backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupSettings {
    pub(crate) url: String,
    pub(crate) recipients: Vec<String>,
    pub(crate) credentials: Option<PathBuf>,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) retention_seconds: Option<u64>,
}

impl BackupSettings {
    /// `None` only if the stored URL was edited.
    pub(crate) fn store(&self) -> Option<StoreConfig> {
        let (credentials, ca_file) = (self.credentials.clone(), self.ca_file.clone());
        Some(StoreConfig { url: self.url.parse().ok()?, credentials, ca_file })
    }
}

impl RequestedBackup {
    /// Fills absent flags from the stored settings. `None` means that there is no backup.
    pub(crate) fn resolve(
        self,
        recorded: Option<&BackupSettings>,
    ) -> Result<Option<BackupSettings>, SettingsError> {
        let invalid = |reason: &str| Err(SettingsError::Backup(reason.to_owned()));
        let has_options = Self { url: None, ..self.clone() } != Self::default();
        let given = self.url.map(|url| OrNone(url.0.map(|url| url.to_string())));
        let Some(url) = one_or(given, recorded.map(|known| known.url.clone())) else {
            return if has_options { invalid("the other --backup flags need --backup-to") } else { Ok(None) };
        };
        let recorded = recorded.cloned().unwrap_or_default();
        let recipients = if self.recipients.is_empty() {
            recorded.recipients
        } else if let Err(error) = pki_age::encrypt(&self.recipients, b"") {
            return invalid(&format!("--backup-recipient: {error}"));
        } else {
            self.recipients.iter().map(Recipient::to_string).collect()
        };
        if recipients.is_empty() {
            return invalid("--backup-to needs --backup-recipient; create a key pair with `age-keygen`");
        }
        Ok(Some(BackupSettings {
            url,
            recipients,
            credentials: one_or(self.credentials, recorded.credentials),
            ca_file: one_or(self.ca_file, recorded.ca_file),
            retention_seconds: self.retention.map(|it| it.as_secs().max(1)).or(recorded.retention_seconds),
        }))
    }

    /// Creates a directory and lists a bucket that `--backup-to` names, to report a mistake at once.
    ///
    /// A stored location is not checked, because the control plane must start while it is away.
    pub(crate) async fn check(
        &self,
        settings: Option<&BackupSettings>,
        state: &Path,
    ) -> Result<(), SettingsError> {
        let (Some(OrNone(Some(url))), Some(config)) = (&self.url, settings.and_then(BackupSettings::store))
        else {
            return Ok(());
        };
        let failed =
            |error: &dyn std::error::Error| SettingsError::Backup(base_telemetry::error_chain(error));
        match url.directory() {
            Some(directory) if directory.starts_with(state) => {
                let reason = "--backup-to is inside the state directory, which `down --purge` deletes";
                return Err(SettingsError::Backup(format!("{reason}; choose another place")));
            }
            Some(directory) if !directory.exists() => {
                base_fs::create_private_directory(directory).map_err(|error| failed(&error))?;
            }
            _ => {}
        }
        let store = Store::open(&config).map_err(|it| failed(&it))?;
        store.timelines().await.map(drop).map_err(|error| failed(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_needs_a_store_and_a_recipient_and_is_remembered() {
        let identity: pki_age::Identity = pki_age::Identity::generate_text().parse().unwrap();
        let to =
            |url: &str| RequestedBackup { url: Some(url.parse().unwrap()), ..RequestedBackup::default() };
        let recipients = vec![identity.recipient().clone()];
        assert!(to("/backups").resolve(None).unwrap_err().to_string().contains("needs --backup-recipient"));
        let alone = RequestedBackup { recipients: recipients.clone(), ..RequestedBackup::default() };
        assert!(alone.resolve(None).unwrap_err().to_string().contains("need --backup-to"));
        let stored = RequestedBackup { recipients, ..to("/backups") }.resolve(None).unwrap();
        assert_eq!(RequestedBackup::default().resolve(stored.as_ref()).unwrap(), stored);
        assert_eq!(to("s3://other").resolve(stored.as_ref()).unwrap().unwrap().url, "s3://other");
        assert_eq!(to("none").resolve(stored.as_ref()).unwrap(), None);
    }
}
