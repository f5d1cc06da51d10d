//! Detects machine stalls by measuring how late a 50 ms sleep returns.
//!
//! The meter has its own thread, because a busy async runtime would look like a stall.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::recorder::Recorder;

const PAUSE: Duration = Duration::from_millis(50);

/// Measures until stopped. With `disk`, it also syncs a temporary file after each sleep.
pub(crate) fn start_stall_meter(recorder: Arc<Recorder>, disk: bool, stop: CancellationToken) {
    std::thread::spawn(move || {
        // Without a file, fewer stalls are detected, which only makes the assertions stricter.
        let mut file = disk.then(tempfile::tempfile).and_then(Result::ok);
        while !stop.is_cancelled() {
            let due = recorder.now() + PAUSE;
            #[expect(clippy::disallowed_methods, reason = "the delay of this sleep is the measurement")]
            std::thread::sleep(PAUSE);
            if let Some(file) = &mut file {
                // Appending involves the file system journal, as etcd's WAL does.
                let _full = file.write_all(b"on time\n").and_then(|()| file.sync_data());
            }
            let came = recorder.now();
            recorder.records().stalls.record(due, came);
        }
    });
}
