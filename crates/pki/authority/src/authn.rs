//! Authenticates callers of the certificate-authority by bearer token.
//!
//! There are two [`Authenticator`]s. [`EmbeddedCallers`] checks token files on one machine.
//! `ServiceAccountCallers` checks the projected tokens of Pods in a management cluster. The
//! authorization rules are in `pki-certificates`.

mod caller;
mod enrollment;
mod rate_limit;
mod registry;
mod service_account;
mod token;

pub use caller::{Authenticator, AuthnError, Caller};
pub use enrollment::{Enrollment, enroll, rotate_if_due, unenroll};
pub(crate) use rate_limit::RateLimit;
pub use registry::{EmbeddedCallers, RegistryError};
pub(crate) use service_account::ServiceAccountCallers;
pub use service_account::{PublishedKeysError, TokenError, TokenVerification, Unavailable};
