//! The value `acceptedChanges`, with which an operator agrees to a loss
//! (`docs/design/settings.md#consent`). No I/O.
//!
//! An entry has the form `KIND/ID`. The ID names one loss, so an entry that stays in a values file
//! allows no other loss.

use serde::{Deserialize, Serialize};

/// How much a value protects (`docs/design/settings.md#protections`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Protection {
    /// A retention time.
    Seconds(u64),
    /// Whether a switch is on, or a list or map has any entry.
    Enabled(bool),
}

/// A kind of change that needs consent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// A Service, port or route of the nodes is removed. Only the chart checks this.
    Access,
    /// The backup ends. The ID is in the settings record.
    Backup,
    /// A value protects less than before. The ID is its key, and a hash of the change.
    Protection,
    /// A restore or an empty control plane drops the work in a timeline. The ID is that timeline's.
    Timeline,
    /// A restore undoes rotations, because it cannot open the newest keys. The ID is the restored timeline's.
    NewestKeys,
    /// An import changes a setting of the old cluster. The ID is the setting's name.
    ImportedSetting,
    /// A tenant gets certificates under the cluster CA's parents. The ID is a hash of the CA's public key.
    IntermediateCa,
    /// The nodes that a restore has removed are no longer awaited. The ID is the epoch in the settings record.
    Nodes,
    /// A restore ignores a setting in the backup's record. The ID is an address, or the setting's name and a hash.
    RecordedSetting,
}

impl Loss {
    const ALL: [Self; 9] = [
        Self::Access,
        Self::Backup,
        Self::Protection,
        Self::Timeline,
        Self::NewestKeys,
        Self::ImportedSetting,
        Self::IntermediateCa,
        Self::Nodes,
        Self::RecordedSetting,
    ];

    /// Returns the entry of `acceptedChanges` that allows the loss `id`.
    pub fn entry(self, id: &str) -> String {
        let kind = match self {
            Self::Access => "remove-access",
            Self::Backup => "end-backup",
            Self::Protection => "drop-protection",
            Self::Timeline => "drop-timeline",
            Self::NewestKeys => "use-older-keys",
            Self::ImportedSetting => "import",
            Self::IntermediateCa => pki_certificates::provided::INTERMEDIATE_CA,
            Self::Nodes => "forget-nodes",
            Self::RecordedSetting => "ignore-recorded",
        };
        format!("{kind}/{id}")
    }
}

/// The entries of `acceptedChanges`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct AcceptedChanges(pub Vec<String>);

impl AcceptedChanges {
    /// Returns whether the operator has agreed to the loss `id`.
    pub fn allows(&self, loss: Loss, id: &str) -> bool {
        self.0.contains(&loss.entry(id))
    }

    /// Returns whether each entry has a known kind and an ID.
    pub(super) fn are_valid(&self) -> bool {
        self.0.iter().all(|entry| {
            let id = entry.split_once('/').map_or("", |(_, id)| id);
            !id.is_empty() && Loss::ALL.iter().any(|loss| loss.entry(id) == *entry)
        })
    }
}
