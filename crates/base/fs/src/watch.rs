//! Detects changes to a file by polling its content.
//!
//! Unlike inotify, which watches inodes, polling works across atomic replacement, symbolic links
//! and network file systems.

use std::path::PathBuf;
use std::time::Duration;

use sha2::{Digest, Sha256};

use crate::read_limited;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A larger file counts as unreadable, in bytes.
const LIMIT: u64 = 1024 * 1024;

/// Watches the content of one file. A file that becomes missing or unreadable counts as changed.
#[derive(Debug)]
pub struct ContentWatch {
    path: PathBuf,
    seen: Option<[u8; 32]>,
}

impl ContentWatch {
    /// Starts from the current content.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let mut watch = Self { path: path.into(), seen: None };
        watch.seen = watch.digest();
        watch
    }

    /// Waits until the content differs from the last check. Cancel-safe.
    pub async fn changed(&mut self) {
        loop {
            if self.has_changed() {
                return;
            }
            base_wait::next_tick(POLL_INTERVAL).await;
        }
    }

    /// Returns whether the content differs from the last check.
    pub fn has_changed(&mut self) -> bool {
        let now = self.digest();
        let changed = now != self.seen;
        self.seen = now;
        changed
    }

    fn digest(&self) -> Option<[u8; 32]> {
        let content = read_limited(&self.path, LIMIT).ok()?;
        Some(Sha256::digest(content).into())
    }
}
