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
/// Parts of the true warnings about a machine that runs several tests. The restart of a single API server can
/// outlast a controller's Lease there.
const BUSY_MACHINE: [&str; 7] = [
    "eaderelection lost",
    "cannot release the leader Lease in time",
    "EtcdDiskSlow",
    "APIServerOverloaded",
    "it is slow or failing",
    "did not serve a linearizable read within",
    "no answer within",
];

/// Runs `change`. Panics if a Pilothouse process has logged a warning or debug output since it started,
/// including those that the change has removed.
pub async fn without_warnings<T>(plane: &impl Plane, change: impl Future<Output = T>) -> T {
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
        found.extend(alarming(&log).into_iter().map(|line| format!("{}: {line}", path.display())));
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

fn alarming(log: &str) -> Vec<&str> {
    // For example `MemberId(49)`, `Options { force`, `Some("a")` and `267.748868ms`.
    let debug_output = Regex::new(r#"\b[A-Z][a-z]\w+(\([\w\\"\[]| \{ )|\d\.\d{4,}[mµ]?s\b"#).unwrap();
    let is_warning =
        |line: &str| !has_level(line, "INFO") && !BUSY_MACHINE.iter().any(|it| line.contains(it));
    own_lines(log).filter(|line| is_warning(line) || debug_output.is_match(line)).collect()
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
            assert_eq!(alarming(line), [line]);
        }
        for line in [
            &text(" INFO net: etcd is not serving: Connection refused (os error 111)"),
            &text(" WARN net: the disk is slow reason=EtcdDiskSlow"),
            r#"{"level":"warn","ts":"2027-01-03T13:44:58.892464Z","msg":"a line of etcd"}"#,
        ] {
            assert_eq!(alarming(line), [""; 0]);
        }
    }
}
