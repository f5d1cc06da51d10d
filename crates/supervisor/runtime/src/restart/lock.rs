//! Selects the restart lock of a component: none, a lock file or a Lease.

use std::time::Duration;

use pki_certificates::{FileRestartLock, RestartLock};

use crate::restart::lease::{LeaseGuard, LeaseLock};

/// The configured restart lock.
pub(crate) enum AnyRestartLock {
    None,
    File(FileRestartLock),
    Lease(Box<LeaseLock>),
}

/// A held restart lock.
pub(crate) enum RestartGuard {
    None,
    /// Released when dropped.
    File(
        #[expect(dead_code, reason = "held for its release on drop")] <FileRestartLock as RestartLock>::Guard,
    ),
    /// Released by an API request.
    Lease(Box<LeaseGuard>),
}

impl RestartGuard {
    pub(crate) async fn release(self) {
        match self {
            Self::Lease(guard) => guard.release().await,
            Self::None | Self::File(_) => {}
        }
    }
}

impl RestartLock for AnyRestartLock {
    type Guard = RestartGuard;

    fn describe(&self) -> String {
        match self {
            Self::None => "(none)".to_owned(),
            Self::File(lock) => lock.describe(),
            Self::Lease(lock) => lock.describe(),
        }
    }

    fn timeout(&self) -> Option<Duration> {
        match self {
            Self::None => None,
            Self::File(lock) => lock.timeout(),
            Self::Lease(lock) => lock.timeout(),
        }
    }

    async fn try_acquire(&mut self) -> Result<RestartGuard, String> {
        match self {
            Self::None => Ok(RestartGuard::None),
            Self::File(lock) => lock.try_acquire().await.map(RestartGuard::File),
            Self::Lease(lock) => lock.try_acquire().await.map(Box::new).map(RestartGuard::Lease),
        }
    }
}
