//! When members of etcd got another leader, as their own logs tell, so that nobody is asked while a test goes on.
//! Refuses to say why: a disk that is slow for a second is enough.

use std::collections::BTreeMap;
use std::time::SystemTime;

use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Iso8601;

use crate::ControlPlane;

impl ControlPlane {
    /// When each term of raft first had a leader. Of logs that were rotated, only what is left.
    #[must_use]
    pub fn elections(&self) -> BTreeMap<u64, SystemTime> {
        let instances = std::fs::read_dir(self.state_directory().join("instances")).expect("it was started");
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

/// Of a line that go.etcd.io/raft/v3 writes (`node.go`, `run`) when a member knows another leader than before.
fn election(line: &str) -> Option<(u64, SystemTime)> {
    let line: Value = serde_json::from_str(line).ok()?;
    let (said, term) = line["msg"].as_str()?.rsplit_once(" at term ")?;
    let elected = said.contains(" elected leader ") || said.contains(" changed leader ");
    let at = OffsetDateTime::parse(line["ts"].as_str()?, &Iso8601::DEFAULT).ok()?;
    elected.then_some((term.parse().ok()?, at.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_known_by_what_raft_says_in_any_zone() {
        // As etcd 3.7.3 writes it.
        let line = |at: &str, said: &str| {
            let head = r#"{"level":"info","logger":"raft","caller":"v3@v3.7.0/node.go:370""#;
            election(&format!(r#"{head},"ts":"{at}","msg":"raft.node: 8e9e05c5 {said} at term 3"}}"#))
        };
        let utc = line("2026-08-02T15:04:05.123456Z", "elected leader 8e9e05c5");
        assert_eq!(utc.map(|(term, _)| term), Some(3));
        assert_eq!(line("2026-08-02T17:04:05.123456+0200", "changed leader from 7a to 8e9e05c5"), utc);
        assert_eq!(line("2026-08-02T15:04:05.123456Z", "lost leader 8e9e05c5"), None);
        assert_eq!(election("supervisor started"), None);
    }
}
