//! Watches the numbered objects and logs the events for the checker.

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::numbered_object::{Read, selector};
use super::recorder::Recorder;
use super::retries::Retries;
use super::server::Server;
use super::watch_stream::{Target, WatchEvent, follow};
use crate::model::{Change, Operation, Step, WatchEntry, WatchLog};

pub(crate) struct Watcher {
    pub(crate) server: Server,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) number: usize,
    pub(crate) path: String,
    /// The group to select, or `None` for all objects.
    pub(crate) group: Option<u64>,
    /// The revision after which the watch starts.
    pub(crate) revision: u64,
    pub(crate) time_limit: std::time::Duration,
}

impl Watcher {
    /// Watches until stopped and returns the log.
    pub(crate) async fn run(self, progress: watch::Sender<Option<u64>>, stop: CancellationToken) -> WatchLog {
        let mut log = WatchLog { entries: Vec::new(), reached: self.revision, group: self.group };
        let target = Target {
            path: self.path.clone(),
            selector: self.group.map(selector),
            time_limit: self.time_limit,
        };

        let recorder = &self.recorder;
        let mut connecting_since = recorder.now();
        let mut retries = Retries::default();
        follow(&self.server, self.number, &target, Some(self.revision), &stop, |event| {
            let at = recorder.now();
            match event {
                WatchEvent::Begun => {
                    retries = Retries::default();
                    recorder.request(Operation::Watch, connecting_since, Ok(()));
                    log.entries.push(WatchEntry::Resumed { at });
                    progress.send_replace(Some(log.reached));
                }
                WatchEvent::NotBegun(failure) => {
                    let failure = retries.classify(failure.clone());
                    recorder.request(Operation::Watch, connecting_since, Err(&failure));
                    connecting_since = at;
                }
                WatchEvent::Put(read) => log.entries.extend(seen(at, read, Step::Put)),
                WatchEvent::Deleted(read) => log.entries.extend(seen(at, read, |_| Step::Deleted)),
                WatchEvent::Reached(revision) => {
                    log.reached = revision;
                    progress.send_replace(Some(revision));
                }
                WatchEvent::Broke(kind) => {
                    log.entries.push(WatchEntry::Broke { at, kind });
                    connecting_since = at;
                }
                WatchEvent::Relisted { from, list } => {
                    let to = list.metadata.revision();
                    log.entries.push(WatchEntry::Relisted { from, to });
                    log.reached = to;
                    progress.send_replace(Some(to));
                }
            }
        })
        .await;
        log
    }
}

fn seen(at: crate::model::Moment, read: &Read, step: impl Fn(u32) -> Step) -> Option<WatchEntry> {
    let (object, sequence) = read.numbered()?;
    let change = Change { object, step: step(sequence) };
    Some(WatchEntry::Seen { at, revision: read.metadata.revision(), change })
}
