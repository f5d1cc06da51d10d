//! Checks that our processes log nothing alarming during a healthy change
//! (`docs/design/supervisors.md#logs`).

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::PathBuf;
use std::time::Duration;

use regex_lite::Regex;

use crate::Plane;

/// The kubelet removes the log of a deleted Pod, but no container lives for less than this.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Parts of the true warnings about a machine that runs several tests.
const BUSY_MACHINE: [&str; 4] =
    ["EtcdDiskSlow", "APIServerOverloaded", "it is slow or failing", "no answer within"];

/// An outage that a test causes on purpose. A busy machine is no excuse for its warnings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    /// A controller cannot renew or release its leader Lease, as when no API server runs.
    LostLease,
    /// etcd has no quorum.
    LostQuorum,
}

impl Outage {
    /// Returns the outage that a log line reports.
    fn of(line: &str) -> Option<Self> {
        if line.contains("eaderelection lost") || line.contains("cannot release the leader Lease") {
            return Some(Self::LostLease);
        }
        if line.contains("needs a quorum") || line.contains("no quorum") {
            return Some(Self::LostQuorum);
        }
        None
    }
}

/// Runs `change`. Panics if a Pilothouse process has logged a warning or debug output since it started,
/// including those that the change has removed.
pub async fn without_warnings<T>(plane: &impl Plane, change: impl Future<Output = T>) -> T {
    without_warnings_except(plane, &[], change).await
}

/// Like [`without_warnings`], but allows the warnings about the outages that `change` causes.
pub async fn without_warnings_except<T>(
    plane: &impl Plane,
    caused: &[Outage],
    change: impl Future<Output = T>,
) -> T {
    let (mut files, mut change) = (BTreeMap::<PathBuf, File>::new(), Box::pin(change));
    let mut open_new = || {
        for path in plane.log_files() {
            if let Ok(file) = File::open(&path) {
                files.entry(path).or_insert(file);
            }
        }
    };

    let result = loop {
        open_new();
        if let Ok(result) = tokio::time::timeout(POLL_INTERVAL, &mut change).await {
            break result;
        }
    };
    open_new();

    let (mut found, mut has_lines) = (Vec::new(), false);
    for (path, mut file) in files {
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).unwrap();
        let log = String::from_utf8_lossy(&bytes);
        has_lines |= own_lines(&log).next().is_some();
        found.extend(alarming(&log, caused).into_iter().map(|line| format!("{}: {line}", path.display())));
    }

    assert!(has_lines, "found no log of a Pilothouse process");
    assert!(found.is_empty(), "a healthy change has logged:\n{}", found.join("\n"));
    result
}

/// Skips the lines of the children, which have other formats.
fn own_lines(log: &str) -> impl Iterator<Item = &str> {
    let is_own = |line: &str| ["INFO", "WARN", "ERROR"].into_iter().any(|it| has_level(line, it));
    log.lines().filter(move |line| is_own(line))
}

fn has_level(line: &str, level: &str) -> bool {
    line.contains(&format!("Z {level:>5} ")) || line.contains(&format!(r#"Z","level":"{level}""#))
}

fn alarming<'a>(log: &'a str, caused: &[Outage]) -> Vec<&'a str> {
    // For example `MemberId(49)`, `Options { force`, `Some("a")` and `267.748868ms`.
    let debug_output = Regex::new(r#"\b[A-Z][a-z]\w+(\([\w\\"\[]| \{ )|\d\.\d{4,}[mµ]?s\b"#).unwrap();
    own_lines(log).filter(|line| is_unexpected_warning(line, caused) || debug_output.is_match(line)).collect()
}

fn is_unexpected_warning(line: &str, caused: &[Outage]) -> bool {
    if has_level(line, "INFO") {
        return false;
    }
    if let Some(outage) = Outage::of(line) {
        return !caused.contains(&outage);
    }
    !BUSY_MACHINE.iter().any(|it| line.contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_and_debug_output_are_found_in_both_formats() {
        let text = |rest: &str| format!("2027-01-03T13:45:00.780270Z {rest}");
        let json = r#"{"timestamp":"2027-01-03T13:45:00.780270Z","level":"WARN","message":"cannot resolve"}"#;
        for line in [
            &text(" WARN net: cannot resolve"),
            &text("ERROR net: cannot resolve"),
            &text(" INFO etcd: done step=RemoveSelf(MemberId(49))"),
            &text(" INFO lifecycle: restarting in 267.748868ms"),
            json,
        ] {
            assert_eq!(alarming(line, &[]), [line]);
        }
        for line in [
            &text(" INFO net: etcd is not serving: Connection refused (os error 111)"),
            &text(" WARN net: the disk is slow reason=EtcdDiskSlow"),
            r#"{"level":"warn","ts":"2027-01-03T13:44:58.892464Z","msg":"a line of etcd"}"#,
        ] {
            assert_eq!(alarming(line, &[]), [""; 0]);
        }
    }

    #[test]
    fn an_outage_is_allowed_only_where_it_is_caused() {
        use Outage::{LostLease, LostQuorum};

        for (message, outage, other) in [
            (r#"exit code 1: "Leaderelection lost""#, LostLease, LostQuorum),
            ("cannot release the leader Lease in time; it may have to expire", LostLease, LostQuorum),
            ("it did not serve a linearizable read within 1.1s, which needs a quorum", LostQuorum, LostLease),
            ("etcd has had no quorum for 10s (no answer within 2s)", LostQuorum, LostLease),
        ] {
            let line = format!("2027-01-03T13:45:00.780270Z  WARN net: {message}");
            assert_eq!(alarming(&line, &[]), [&line]);
            assert_eq!(alarming(&line, &[other]), [&line]);
            assert_eq!(alarming(&line, &[outage]), [""; 0]);
        }
    }
}
