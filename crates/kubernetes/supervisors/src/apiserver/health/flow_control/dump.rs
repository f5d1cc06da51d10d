//! Interprets the tables under `/debug/api_priority_and_fairness`. Their source is
//! `pkg/util/flowcontrol/apf_controller_debug.go` in k8s.io/apiserver. No I/O.

use std::collections::BTreeMap;

/// The most characters of a name. A tenant chooses all names.
const MAX_NAME_CHARS: usize = 200;

/// The requests that probes and Leases alone can account for in one level.
const BACKGROUND_REQUESTS: u64 = 10;

// The columns of `dump_priority_levels`, named after upstream's headers.
const PRIORITY_LEVEL_NAME: usize = 0;
const WAITING_REQUESTS: usize = 4;
const EXECUTING_REQUESTS: usize = 5;
const REJECTED_REQUESTS: usize = 7;

// The columns of `dump_requests`.
const FLOW_SCHEMA_NAME: usize = 1;
const FLOW_DISTINGUISHER: usize = 4;

/// The requests of one priority level.
#[derive(Debug, Clone, Copy, Default)]
struct Requests {
    waiting: u64,
    executing: u64,
    /// Counts since the start, and includes timeouts in a queue.
    rejected: u64,
}

/// The table `dump_priority_levels`.
#[derive(Debug, Default)]
pub(super) struct Levels(BTreeMap<String, Requests>);

impl Levels {
    pub(super) fn parse(table: &str) -> Self {
        Self(table.lines().filter_map(parse_level).collect())
    }

    pub(super) fn has_queue(&self) -> bool {
        self.0.values().any(|it| it.waiting > 0)
    }

    /// Returns the most throttled level, if any is throttled. The score adds the new rejections and
    /// the length of a queue that both tables show.
    pub(super) fn throttled_since(&self, earlier: &Self) -> Option<&str> {
        self.highest(|name, now| {
            let before = earlier.0.get(name).copied().unwrap_or_default();
            now.rejected.saturating_sub(before.rejected).saturating_add(now.waiting.min(before.waiting))
        })
    }

    /// Returns the level with the most requests. `None` unless it exceeds [`BACKGROUND_REQUESTS`].
    pub(super) fn busiest(&self) -> Option<&str> {
        self.highest(|_, now| now.waiting.saturating_add(now.executing).saturating_sub(BACKGROUND_REQUESTS))
    }

    /// Returns the level with the highest score, or `None` if all score zero.
    fn highest(&self, score: impl Fn(&str, Requests) -> u64) -> Option<&str> {
        let scores = self.0.iter().map(|(name, requests)| (score(name, *requests), name.as_str()));
        let (points, name) = scores.max()?;
        (points > 0).then_some(name)
    }
}

/// Returns the name and the requests of one level, or `None` for another row, such as the header.
fn parse_level(row: &str) -> Option<(String, Requests)> {
    let count = |index| column(row, index)?.parse::<u64>().ok();
    let requests = Requests {
        waiting: count(WAITING_REQUESTS)?,
        executing: count(EXECUTING_REQUESTS)?,
        rejected: count(REJECTED_REQUESTS)?,
    };
    Some((column(row, PRIORITY_LEVEL_NAME)?.to_owned(), requests))
}

/// The source of a request.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Flow<'a> {
    schema: &'a str,
    /// The flow distinguisher: a user or a namespace. It is empty if the schema has none.
    client: &'a str,
}

/// Parses a row of `dump_requests`.
fn parse_flow(row: &str) -> Option<Flow<'_>> {
    Some(Flow { schema: column(row, FLOW_SCHEMA_NAME)?, client: column(row, FLOW_DISTINGUISHER)? })
}

/// Describes the most frequent flow in `rows`, which are those of `level` in `dump_requests`.
pub(super) fn describe(level: &str, rows: &str) -> String {
    let mut flows = BTreeMap::<_, usize>::new();
    for flow in rows.lines().filter_map(parse_flow) {
        *flows.entry(flow).or_default() += 1;
    }

    let priority_level = format!("priority level {}", quoted(level));
    let Some((Flow { schema, client }, _count)) = flows.into_iter().max_by_key(|(_, count)| *count) else {
        return priority_level;
    };

    if client.is_empty() {
        format!("FlowSchema {} ({priority_level})", quoted(schema))
    } else if quoted(schema) == quoted(level) {
        format!("{} ({priority_level})", quoted(client))
    } else {
        format!("{} (FlowSchema {}, {priority_level})", quoted(client), quoted(schema))
    }
}

fn column(row: &str, index: usize) -> Option<&str> {
    row.split(',').nth(index).map(str::trim)
}

fn quoted(name: &str) -> String {
    let escaped: String = name.escape_default().take(MAX_NAME_CHARS).collect();
    format!("\"{escaped}\"")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn levels((waiting, rejected): (u64, u64)) -> Levels {
        Levels::parse(&format!("low,    1,  false, false, {waiting},  2,  900, {rejected},  0,  0\n"))
    }

    #[test]
    fn only_a_lasting_queue_or_a_new_rejection_is_throttling() {
        let is_throttled = |before, now| levels(now).throttled_since(&levels(before)).is_some();
        assert!(is_throttled((3, 0), (5, 0)) && is_throttled((0, 7), (0, 8)));
        assert!(!is_throttled((0, 7), (50, 7)));
        assert!(!is_throttled((0, 7), (0, 0)), "a new child counts from zero");
        assert_eq!((levels((0, 0)).busiest(), levels((50, 0)).busiest()), (None, Some("low")));
    }

    #[test]
    fn the_client_with_the_most_requests_is_named() {
        let rows = ["a", "b", "b", "c"].map(|user| format!("low, lists, 3, 0, {user},  time")).join("\n");
        assert_eq!(describe("low", &rows), r#""b" (FlowSchema "lists", priority level "low")"#);
    }

    proptest! {
        #[test]
        fn a_description_is_short_and_printable(name in "(?s).{0,400}") {
            let text = describe(&name, &format!("low, {name}, 0, 0, {name}, time"));
            prop_assert!(text.len() < 700 && text.is_ascii() && !text.contains(char::is_control));
        }
    }
}
