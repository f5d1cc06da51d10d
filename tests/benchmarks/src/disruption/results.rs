//! The saved results behind the page. Measuring a change again replaces only that change. A file
//! that cannot be parsed is an error, so that earlier results are not overwritten.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use super::change::Change;
use super::measurement::Measurement;
use super::side::Kind;

const FILE: &str = "disruption.json";

/// The latest run of each change.
#[derive(Debug, Default)]
pub(crate) struct Results {
    changes: BTreeMap<Change, Run>,
}

/// One run's measurements of a change.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Run {
    /// The date, such as `2026-12-20`.
    pub(crate) day: String,
    /// A description of the machine.
    pub(crate) machine: String,
    /// Handwritten remarks for the page. They are dropped when the change is measured again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) notes: Vec<String>,
    /// One measurement per round.
    pub(crate) measured: BTreeMap<Kind, Vec<Measurement>>,
}

impl Run {
    pub(crate) fn rounds(&self) -> usize {
        self.measured.values().map(Vec::len).max().unwrap_or_default()
    }
}

impl Results {
    /// Reads the results in `directory`. A missing file yields empty results.
    pub(crate) fn read(directory: &Path) -> Result<Self> {
        let path = path(directory);
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };
        let changes =
            serde_json::from_slice(&text).with_context(|| format!("cannot parse {}", path.display()))?;
        Ok(Self { changes })
    }

    /// Saves the results in `directory`.
    pub(crate) fn write(&self, directory: &Path) -> Result<()> {
        let mut text = serde_json::to_string_pretty(&self.changes)?;
        text.push('\n');
        Ok(base_fs::write_public(&path(directory), text.as_bytes())?)
    }

    /// Replaces the results of `change`.
    pub(crate) fn replace(&mut self, change: Change, run: Run) {
        self.changes.insert(change, run);
    }

    /// Returns the results in the order of [`Change::ALL`].
    pub(crate) fn changes(&self) -> impl Iterator<Item = (Change, &Run)> {
        Change::ALL.into_iter().filter_map(|change| Some((change, self.changes.get(&change)?)))
    }
}

fn path(directory: &Path) -> PathBuf {
    directory.join(FILE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(day: &str) -> Run {
        Run { day: day.to_owned(), machine: "small".to_owned(), notes: Vec::new(), measured: BTreeMap::new() }
    }

    #[test]
    fn a_new_measurement_replaces_only_its_change() {
        let directory = tempfile::tempdir().unwrap();
        let mut results = Results::read(directory.path()).unwrap();
        results.replace(Change::Nothing, run("2026-01-01"));
        results.replace(Change::EtcdRolled, run("2026-01-01"));
        results.write(directory.path()).unwrap();

        let mut results = Results::read(directory.path()).unwrap();
        results.replace(Change::EtcdRolled, run("2026-02-02"));
        let days: Vec<_> = results.changes().map(|(change, it)| (change, it.day.as_str())).collect();
        assert_eq!(days, [(Change::Nothing, "2026-01-01"), (Change::EtcdRolled, "2026-02-02")]);
    }

    #[test]
    fn an_invalid_file_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        base_fs::write_public(&directory.path().join(FILE), b"{\"unheard-of\": 1}").unwrap();
        Results::read(directory.path()).unwrap_err();
    }
}
