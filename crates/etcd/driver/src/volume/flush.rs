//! Measures how long the volume takes to flush a small write, as etcd does for each log entry.

use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::time::Duration;

use tokio::time::Instant;

use super::files::{VolumeError, VolumeFiles, io_error};

const FLUSH_PROBE: &str = "flush-probe";

impl VolumeFiles {
    /// Creates the file that [`Self::time_flush`] overwrites. The measurement does not create it,
    /// because a file that reappears would make a deletion of the volume's contents fail.
    pub(crate) fn create_flush_probe(&self) -> Result<(), VolumeError> {
        let path = self.root.join(FLUSH_PROBE);
        File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(&path)
            .map_err(io_error("create", &path))?;
        Ok(())
    }

    /// Returns the time of one flush, without the time that the thread has waited for a CPU.
    pub(crate) fn time_flush(&self) -> Result<Duration, VolumeError> {
        let path = self.root.join(FLUSH_PROBE);
        let waited_before = cpu_wait();
        let started = Instant::now();

        let file = File::options().write(true).open(&path).map_err(io_error("open", &path))?;
        file.write_all_at(&[1; 4096], 0).and_then(|()| file.sync_data()).map_err(io_error("write", &path))?;

        Ok(started.elapsed().saturating_sub(cpu_wait().saturating_sub(waited_before)))
    }
}

/// How long this thread has waited for a CPU so far. Zero if the kernel does not count that.
fn cpu_wait() -> Duration {
    // The second field is the time on a run queue, in nanoseconds.
    let fields = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    Duration::from_nanos(fields.split(' ').nth(1).and_then(|field| field.parse().ok()).unwrap_or(0))
}
