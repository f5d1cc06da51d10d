//! Checks that every watch delivered each change exactly once and in order.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use serde::Serialize;

use super::{Attempt, Change, Moment, WriteResult, rounded};

/// The number of object groups. An object's group is its number modulo this value.
pub const GROUPS: u64 = 10;

/// One entry in the log of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchEntry {
    /// An event.
    Seen {
        /// When it arrived.
        at: Moment,
        /// The object's revision in it.
        revision: u64,
        /// The change that the event shows.
        change: Change,
    },
    /// The stream broke.
    Broke {
        /// When it broke.
        at: Moment,
        /// The kind of failure.
        kind: String,
    },
    /// A new stream started at the last revision.
    Resumed {
        /// When it started.
        at: Moment,
    },
    /// The last revision was too old to resume from, so the client listed again.
    Relisted {
        /// The last revision seen before.
        from: u64,
        /// The list's revision.
        to: u64,
    },
}

/// The log of one watch, which starts before the first change.
#[derive(Debug, Clone, Default)]
pub struct WatchLog {
    /// The entries, in order.
    pub entries: Vec<WatchEntry>,
    /// The last revision that the watch reached, including bookmarks.
    pub reached: u64,
    /// The [group](GROUPS) that the watch selects, or `None` for all objects.
    pub group: Option<u64>,
}

impl WatchLog {
    fn selects(&self, change: Change) -> bool {
        self.group.is_none_or(|group| change.object % GROUPS == group)
    }

    /// Returns the times at which the stream broke.
    pub fn breaks(&self) -> impl Iterator<Item = Moment> {
        self.entries.iter().filter_map(|entry| match entry {
            WatchEntry::Broke { at, .. } => Some(*at),
            _ => None,
        })
    }
}

/// The results of all watches.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WatchSummary {
    /// The number of watches.
    pub watches: u64,
    /// The total number of events.
    pub events: u64,
    /// Broken streams by kind.
    pub breaks: BTreeMap<String, u64>,
    /// The most breaks in any one-second window. A gradual drain spreads them over time.
    pub most_breaks_in_one_second: u64,
    /// Relists after a revision was too old. A relist legitimately skips events.
    pub relists: u64,
    /// The longest time from a break to the next stream, in seconds.
    pub longest_break: f64,
    /// The longest time from a write's acknowledgment to its event, in seconds.
    pub slowest_event: f64,
    /// Events that a watch did not deliver.
    pub missed: Vec<String>,
    /// Events that a watch delivered twice.
    pub duplicate: Vec<String>,
    /// Events that are older than the previous event.
    pub out_of_order: Vec<String>,
    /// Events for changes that were never attempted, were rejected, or do not match the selector.
    pub unexpected: Vec<String>,
    /// Watches that did not reach the last revision in time.
    pub behind: u64,
}

/// Compares the watches with the writes and with each other. Each must have reached revision
/// `last`.
pub fn examine_watches(logs: &[WatchLog], attempts: &[Attempt], last: u64, end: Moment) -> WatchSummary {
    let mut summary = WatchSummary { watches: logs.len() as u64, ..WatchSummary::default() };
    summary.most_breaks_in_one_second = most_in_one_second(logs.iter().flat_map(WatchLog::breaks)) as u64;

    let revisions = revisions(logs, attempts);
    let acknowledged: HashMap<Change, Moment> = attempts
        .iter()
        .filter(|attempt| matches!(attempt.result, WriteResult::Acknowledged(_)))
        .map(|attempt| (attempt.change, attempt.ended))
        .collect();
    let possible: HashSet<Change> = attempts
        .iter()
        .filter(|attempt| attempt.result != WriteResult::Rejected)
        .map(|attempt| attempt.change)
        .collect();

    for (number, log) in logs.iter().enumerate() {
        let seen = walk(number, log, end, &mut summary);
        for (change, at) in &seen {
            if !possible.contains(change) || !log.selects(*change) {
                summary.unexpected.push(format!("watch {number}: {change}"));
            }
            if let Some(acknowledged) = acknowledged.get(change) {
                let seconds = rounded(at.saturating_sub(*acknowledged));
                summary.slowest_event = summary.slowest_event.max(seconds);
            }
        }

        if log.reached < last {
            summary.behind += 1;
        }
        missing(number, log, &seen, &revisions, &mut summary);
    }
    summary
}

fn most_in_one_second(moments: impl Iterator<Item = Moment>) -> usize {
    let mut moments: Vec<Moment> = moments.collect();
    moments.sort_unstable();
    let within = |(index, from): (usize, &Moment)| {
        moments[index..].partition_point(|moment| *moment < *from + Duration::from_secs(1))
    };
    moments.iter().enumerate().map(within).max().unwrap_or(0)
}

/// Returns every acknowledged or observed change with its revision. The response to a delete has no
/// revision, so that revision is known only if a watch delivered the event.
fn revisions(logs: &[WatchLog], attempts: &[Attempt]) -> BTreeMap<Change, Option<u64>> {
    let mut revisions = BTreeMap::new();
    for attempt in attempts {
        if let WriteResult::Acknowledged(revision) = attempt.result {
            revisions.insert(attempt.change, revision);
        }
    }
    for entry in logs.iter().flat_map(|log| &log.entries) {
        if let WatchEntry::Seen { revision, change, .. } = entry {
            revisions.entry(*change).or_default().get_or_insert(*revision);
        }
    }
    revisions
}

/// Adds one watch to the summary. Returns the changes that it delivered, with their first arrival.
fn walk(number: usize, log: &WatchLog, end: Moment, summary: &mut WatchSummary) -> HashMap<Change, Moment> {
    let mut seen = HashMap::new();
    let mut states = HashMap::new();
    let mut newest = 0;
    let mut broken_since: Option<Moment> = None;

    for entry in &log.entries {
        match entry {
            WatchEntry::Seen { at, revision, change } => {
                summary.events += 1;
                let is_unchanged = states.insert(change.object, change.step) == Some(change.step);
                if is_unchanged && change.step.state().is_some() && *revision > newest {
                    // A rotation of the encryption key has written the same content again.
                } else if seen.contains_key(change) {
                    summary.duplicate.push(format!("watch {number}: {change}"));
                } else {
                    seen.insert(*change, *at);
                    if *revision <= newest {
                        summary.out_of_order.push(format!("watch {number}: {change}"));
                    }
                }
                newest = newest.max(*revision);
            }
            WatchEntry::Broke { at, kind } => {
                *summary.breaks.entry(kind.clone()).or_default() += 1;
                broken_since.get_or_insert(*at);
            }
            WatchEntry::Resumed { at } => {
                if let Some(since) = broken_since.take() {
                    summary.longest_break = summary.longest_break.max(rounded(at.saturating_sub(since)));
                }
            }
            WatchEntry::Relisted { .. } => summary.relists += 1,
        }
    }

    if let Some(since) = broken_since {
        summary.longest_break = summary.longest_break.max(rounded(end.saturating_sub(since)));
    }
    seen
}

fn missing(
    number: usize,
    log: &WatchLog,
    seen: &HashMap<Change, Moment>,
    revisions: &BTreeMap<Change, Option<u64>>,
    summary: &mut WatchSummary,
) {
    let excused: BTreeSet<(u64, u64)> = log
        .entries
        .iter()
        .filter_map(|entry| match entry {
            WatchEntry::Relisted { from, to } => Some((*from, *to)),
            _ => None,
        })
        .collect();

    let demanded = |revision: Option<u64>| match revision {
        // Events past the reached revision are not missed. The watch is counted as behind instead.
        Some(revision) => {
            revision <= log.reached && !excused.iter().any(|(from, to)| *from < revision && revision <= *to)
        }
        // No watch delivered this deletion, so every watch without a relist missed it.
        None => excused.is_empty(),
    };

    for (change, revision) in revisions {
        if log.selects(*change) && demanded(*revision) && !seen.contains_key(change) {
            summary.missed.push(format!("watch {number}: {change}"));
        }
    }
}

#[cfg(test)]
mod tests;
