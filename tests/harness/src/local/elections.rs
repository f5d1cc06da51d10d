//! Reads the times of etcd leader elections from the members' logs, which adds no load to a test.

use std::collections::BTreeMap;
use std::time::SystemTime;

use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Iso8601;

use crate::LocalPlane;

impl LocalPlane {
    /// When each raft term first had a leader. Elections in rotated logs are not included.
    #[must_use]
    pub fn elections(&self) -> BTreeMap<u64, SystemTime> {
        let instances = std::fs::read_dir(self.state_directory().join("instances")).expect("instances exist");
        let members = instances.flatten().filter(|it| it.file_name().to_string_lossy().starts_with("etcd-"));
        let logs = members.map(|member| std::fs::read(member.path().join("log")).unwrap_or_default());
        let mut elections = BTreeMap::new();
        for log in logs {
            for (term, at) in String::from_utf8_lossy(&log).lines().filter_map(election) {
                let first = elections.entry(term).or_insert(at);
                *first = at.min(*first);
            }
        }
        elections
    }
}

/// Parses the line that go.etcd.io/raft/v3 logs (`run` in `node.go`) when the leader changes.
fn election(line: &str) -> Option<(u64, SystemTime)> {
    let line: Value = serde_json::from_str(line).ok()?;
    let (message, term) = line["msg"].as_str()?.rsplit_once(" at term ")?;
    let elected = message.contains(" elected leader ") || message.contains(" changed leader ");
    let at = OffsetDateTime::parse(line["ts"].as_str()?, &Iso8601::DEFAULT).ok()?;
    elected.then_some((term.parse().ok()?, at.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_election_log_lines_in_any_time_zone() {
        // The format of etcd 3.7.3.
        let line = |at: &str, message: &str| {
            let head = r#"{"level":"info","logger":"raft","caller":"v3@v3.7.0/node.go:370""#;
            election(&format!(r#"{head},"ts":"{at}","msg":"raft.node: 8e9e05c5 {message} at term 3"}}"#))
        };
        let utc = line("2026-08-02T15:04:05.123456Z", "elected leader 8e9e05c5");
        assert_eq!(utc.map(|(term, _)| term), Some(3));
        assert_eq!(line("2026-08-02T17:04:05.123456+0200", "changed leader from 7a to 8e9e05c5"), utc);
        assert_eq!(line("2026-08-02T15:04:05.123456Z", "lost leader 8e9e05c5"), None);
        assert_eq!(election("supervisor started"), None);
    }
}
