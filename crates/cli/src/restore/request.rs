//! The arguments of `pilothouse restore`.

use std::path::PathBuf;

/// The arguments of `pilothouse restore`.
pub(crate) struct RestoreRequest {
    pub(crate) state: SelectedState,
    /// The KMS keys that still decrypt, according to the operator.
    pub(crate) kms_key_ids: Vec<String>,
    pub(crate) identity_file: PathBuf,
    /// Whether to accept the loss of writes that the backup lacks.
    pub(crate) discard_data: bool,
    /// `false` stops before the switch.
    pub(crate) confirmed: bool,
}

/// The state that the operator has asked for.
#[derive(Debug, Clone)]
pub(crate) struct SelectedState {
    pub(crate) timeline: Option<String>,
    pub(crate) target: backup::store::Target,
}
