//! Tracks whether a revocation of the admin kubeconfigs is in the backup. No I/O.

/// How far the backup has followed the admin kubeconfig number.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Revocation {
    /// The number that was last read from the published generations.
    pub(crate) published: u64,
    /// The number in the bundle that this process last confirmed.
    pub(crate) stored: u64,
}

impl Revocation {
    /// Whether a restore might make revoked kubeconfigs valid again. Number 1 revokes nothing.
    pub(crate) fn is_pending(self) -> bool {
        self.published > self.stored.max(1)
    }

    /// The text for `pilothouse status`, or `None` if nothing was ever revoked.
    pub(crate) fn status(self) -> Option<String> {
        if self.is_pending() {
            return Some(format!("waiting to store admin kubeconfig number {}", self.published));
        }
        (self.stored > 1).then(|| format!("admin kubeconfig number {} is stored", self.stored))
    }
}
