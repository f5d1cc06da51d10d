//! Settings, changes and an operator's mistakes.

mod bad_input;
mod changes;
mod kubeconfigs;
pub(super) mod operator_errors;
mod preflight;
pub(super) mod settings;
