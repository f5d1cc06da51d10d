//! A binary that the system does not let run while it is asked has refused nothing.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::cell::RefCell;

use base_wait::Progress;
use supervisor_probes::preflight::{Answer, UpstreamBinary};

#[derive(Default)]
struct Recorder(RefCell<Vec<String>>);

impl Progress for Recorder {
    fn waiting(&self, _awaits: &str, last_seen: Option<&str>) {
        self.0.borrow_mut().extend(last_seen.map(str::to_owned));
    }
}

/// Asks a shell that does this the first time, and answers the second time; what was seen is told.
async fn is_asked_again(first: &str, seen: &str) {
    let directory = tempfile::tempdir().unwrap();
    let been_here = directory.path().join("been-here");
    let script = format!("mkdir '{}' 2>/dev/null && {{ {first}; }}; echo v1.37.2", been_here.display());
    let recorder = Recorder::default();
    let answer = UpstreamBinary::new("/bin/sh".into()).ask(&["-c".to_owned(), script], &recorder).await;
    assert_eq!(answer.unwrap(), Answer::Version("v1.37.2".to_owned()));
    assert_eq!(recorder.0.into_inner(), [seen]);
}

/// As by the kernel for want of memory.
#[tokio::test]
async fn a_binary_that_was_killed_is_asked_again() {
    is_asked_again("kill -9 $$", "ended by signal 9").await;
}

/// As in a Pod that may have no more processes.
#[tokio::test]
async fn a_binary_whose_runtime_cannot_begin_is_asked_again() {
    let lack = "runtime: failed to create new OS thread (have 2 already; errno=11)";
    is_asked_again(&format!("echo '{lack}' >&2; echo 'fatal error: newosproc' >&2; exit 2"), lack).await;
}
