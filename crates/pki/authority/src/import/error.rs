//! The errors of a restore or an import of keys.

use base_fs::FileError;
use pki_age::AgeError;

use crate::GenerateError;

/// Keys cannot be restored or imported. Nothing was stored.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The identity is wrong, or the bundle is damaged.
    #[error("cannot decrypt the key bundle")]
    Decrypt(#[from] AgeError),
    /// The bundle has another format.
    #[error("cannot use the key bundle: {0}; restore it with the Pilothouse release that wrote it")]
    Bundle(String),
    /// The control plane would run another minor version than the restored cluster did.
    #[error(
        "the backup is from Kubernetes {recorded}, but this control plane would run {effective}, and a restore \
         never upgrades or downgrades; set kubernetesVersion={recorded}, or run the next minor version with \
         emulatedVersion={recorded}"
    )]
    Version {
        /// The version record of the backup.
        recorded: String,
        /// The emulated version, or else that of the binaries.
        effective: String,
    },
    /// The values do not fit the settings record in the backup, or lack the consent for a CA.
    #[error("{message}; {remedy}")]
    Values {
        /// All differences.
        message: String,
        /// The values that remove them.
        remedy: String,
    },
    /// The settings record has another format.
    #[error("cannot use the settings record in the backup")]
    SettingsRecord(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A provided file is missing or unusable.
    #[error("cannot import {file}: {problem}")]
    Provided {
        /// The name of the file.
        file: &'static str,
        /// The defect and its remedy.
        problem: String,
    },
    /// The remaining keys cannot be generated.
    #[error(transparent)]
    Generate(#[from] GenerateError),
    /// The directory cannot be written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The directory is not empty.
    #[error("{0} already holds keys; restore or import only into a new control plane")]
    Exists(String),
}
