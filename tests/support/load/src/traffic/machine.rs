//! The meter of the machine's own standstills: something small that is due twenty times a second, and when it comes.
//! Refuses the runtime's help: one that is busy would look like a machine that stands still.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::recorder::Recorder;

const PAUSE: Duration = Duration::from_millis(50);

/// Measures until stopped; `disk` says whether that of temporary files is looked at, too.
pub(crate) fn watch_machine(recorder: Arc<Recorder>, disk: bool, stop: CancellationToken) {
    std::thread::spawn(move || {
        // Without a file less is measured, and so less excused.
        let mut file = disk.then(tempfile::tempfile).and_then(Result::ok);
        while !stop.is_cancelled() {
            let due = recorder.now() + PAUSE;
            #[expect(clippy::disallowed_methods, reason = "how late a sleep ends is what is measured")]
            std::thread::sleep(PAUSE);
            if let Some(file) = &mut file {
                // Appended, so that the file system's journal takes part, as with etcd's log.
                let _full = file.write_all(b"on time\n").and_then(|()| file.sync_data());
            }
            let came = recorder.now();
            recorder.records().standstills.note(due, came);
        }
    });
}
