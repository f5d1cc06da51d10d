//! Shifts the wall clock of running Pilothouse processes. libfaketime reads the offset from a file
//! on every call. Monotonic clocks and the machine's clock are not affected.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base_fs::{FileError, write_private};

use crate::fake_clock;

pub(crate) struct Clock {
    file: PathBuf,
}

/// Keeps the clock ahead until it is dropped.
pub(crate) struct Ahead(PathBuf);

impl Clock {
    /// A clock without an offset, whose file is next to the state directory.
    pub(crate) fn next_to(state: &Path) -> Self {
        let file = state.with_extension("clock");
        set(&file, Duration::ZERO).expect("a file can be written");
        Self { file }
    }

    /// The environment for processes that use this clock.
    pub(crate) fn environment(&self) -> [(String, String); 4] {
        let text = |path: &Path| path.display().to_string();
        [
            ("LD_PRELOAD", text(&fake_clock())),
            ("FAKETIME_TIMESTAMP_FILE", text(&self.file)),
            ("FAKETIME_NO_CACHE", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
        ]
        .map(|(name, value)| (name.to_owned(), value))
    }

    pub(crate) fn ahead(&self, by: Duration) -> Ahead {
        set(&self.file, by).expect("a file can be written");
        Ahead(self.file.clone())
    }
}

impl Drop for Ahead {
    fn drop(&mut self) {
        // The file is gone if the run has failed. A panic during unwinding would prevent cleanup.
        let _right = set(&self.0, Duration::ZERO);
    }
}

fn set(file: &Path, ahead: Duration) -> Result<(), FileError> {
    write_private(file, format!("+{}\n", ahead.as_secs()).as_bytes())
}
