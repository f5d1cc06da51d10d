//! Detects a restore of etcd from the resource versions of the leader Lease. No I/O.
//!
//! A controller that keeps running through a restore keeps state about objects that no longer exist.
//! kube-controller-manager then never updates some endpoints and never binds some volumes.

/// The smallest increase of the Lease's resource version that indicates a restore. A restore skips
/// 10^9 revisions by default. No cluster writes a tenth of that between two renewals.
const JUMP: u64 = 100_000_000;

/// The resource versions seen since the child started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum RestoreDetector {
    /// The Lease has not been read yet.
    #[default]
    Unseen,
    /// Only this version has been seen. It may predate a restore that happened before the child
    /// started, so a jump from it proves nothing.
    First(u64),
    /// The Lease was written since the child started.
    Renewed(u64),
    /// etcd was restored while the child ran.
    Restored,
}

impl RestoreDetector {
    /// Returns the state after a linearizable read of the Lease.
    pub(crate) fn observe(self, version: u64) -> Self {
        match self {
            Self::Unseen => Self::First(version),
            Self::First(last) if last == version => self,
            Self::First(last) | Self::Renewed(last) if version < last => Self::Restored,
            Self::Renewed(last) if version - last >= JUMP => Self::Restored,
            Self::First(_) | Self::Renewed(_) => Self::Renewed(version),
            Self::Restored => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_restored(versions: &[u64]) -> bool {
        let observe = |state: RestoreDetector, version: &u64| state.observe(*version);
        versions.iter().fold(RestoreDetector::default(), observe) == RestoreDetector::Restored
    }

    #[test]
    fn only_a_restore_during_the_life_of_the_child_counts() {
        assert!(!is_restored(&[5, 5, 6, 6, 9_000_000]));
        assert!(!is_restored(&[5, 5, 5 + JUMP, 6 + JUMP]), "the child started after the restore");
        assert!(is_restored(&[5, 6, 3, 4]), "the Lease is back at the time of the snapshot");
        assert!(is_restored(&[5, 3, 3 + JUMP]), "the restore came before the second read");
        assert!(is_restored(&[5, 6, 6 + JUMP, 7 + JUMP]));
    }
}
