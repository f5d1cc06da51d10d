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
