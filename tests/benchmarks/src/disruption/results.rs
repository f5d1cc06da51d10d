//! All measurements that the page shows, kept in a file beside it: a change that is measured again takes its own place alone.
//! Refuses a file that it does not understand, rather than to lose what others measured.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use super::change::Change;
use super::measured::Measured;
use super::side::Kind;

const FILE: &str = "benchmarks-disruption.json";

/// What is known of each change.
#[derive(Debug, Default)]
pub(crate) struct Results {
    changes: BTreeMap<Change, Occasion>,
}

/// One run's measurements of a change.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Occasion {
    /// The day, as `2026-12-20`.
    pub(crate) day: String,
    /// On what machine.
    pub(crate) machine: String,
    /// Of every round.
    pub(crate) measured: BTreeMap<Kind, Vec<Measured>>,
}

impl Occasion {
    pub(crate) fn rounds(&self) -> usize {
        self.measured.values().map(Vec::len).max().unwrap_or_default()
    }
}

impl Results {
    /// What was written into this directory before; nothing, if nothing was.
    pub(crate) fn read(directory: &Path) -> Result<Self> {
        let path = path(directory);
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };
        let changes = serde_json::from_slice(&text)
            .with_context(|| format!("{} is not what this version writes", path.display()))?;
        Ok(Self { changes })
    }

    /// Beside the page.
    pub(crate) fn write(&self, directory: &Path) -> Result<()> {
        let mut text = serde_json::to_string_pretty(&self.changes)?;
        text.push('\n');
        Ok(base_fs::write_public(&path(directory), text.as_bytes())?)
    }

    /// The place of all that was known of this change.
    pub(crate) fn replace(&mut self, change: Change, occasion: Occasion) {
        self.changes.insert(change, occasion);
    }

    /// In the order of [`Change::ALL`].
    pub(crate) fn changes(&self) -> impl Iterator<Item = (Change, &Occasion)> {
        Change::ALL.into_iter().filter_map(|change| Some((change, self.changes.get(&change)?)))
    }
}

fn path(directory: &Path) -> PathBuf {
    directory.join(FILE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn occasion(day: &str) -> Occasion {
        Occasion { day: day.to_owned(), machine: "small".to_owned(), measured: BTreeMap::new() }
    }

    #[test]
    fn what_is_measured_again_replaces_itself_alone() {
        let directory = tempfile::tempdir().unwrap();
        let mut results = Results::read(directory.path()).unwrap();
        results.replace(Change::Nothing, occasion("2026-01-01"));
        results.replace(Change::EtcdRolled, occasion("2026-01-01"));
        results.write(directory.path()).unwrap();

        let mut results = Results::read(directory.path()).unwrap();
        results.replace(Change::EtcdRolled, occasion("2026-02-02"));
        let days: Vec<_> = results.changes().map(|(change, it)| (change, it.day.as_str())).collect();
        assert_eq!(days, [(Change::Nothing, "2026-01-01"), (Change::EtcdRolled, "2026-02-02")]);
    }

    #[test]
    fn a_file_that_is_not_understood_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        base_fs::write_public(&directory.path().join(FILE), b"{\"unheard-of\": 1}").unwrap();
        Results::read(directory.path()).unwrap_err();
    }
}
