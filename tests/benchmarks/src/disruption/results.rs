//! The saved results behind the page. Measuring a change again replaces only that change.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::measurement::Measurement;
use super::scenario::Scenario;
use super::side::Kind;
use crate::files;

pub(super) const FILE: &str = "disruption.json";

/// The latest run of each change.
#[derive(Debug, Default)]
pub(crate) struct Results {
    changes: BTreeMap<Scenario, Run>,
}

/// One run's measurements of a change.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Run {
    /// The date, such as `2026-12-20`.
    pub(crate) day: String,
    /// A description of the machine.
    pub(crate) machine: String,
    /// Whether the sides ran at the same time, with `--together`.
    #[serde(default)]
    pub(crate) together: bool,
    /// One measurement per round.
    pub(crate) measured: BTreeMap<Kind, Vec<Measurement>>,
}

impl Run {
    pub(crate) fn rounds(&self) -> usize {
        self.measured.values().map(Vec::len).max().unwrap_or_default()
    }
}

impl Results {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        Ok(Self { changes: files::read_json(path)? })
    }

    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        files::write_json(path, &self.changes)
    }

    /// Replaces the results of `change`.
    pub(crate) fn replace(&mut self, change: Scenario, run: Run) {
        self.changes.insert(change, run);
    }

    /// Returns the results in the order of [`Scenario::ALL`].
    pub(crate) fn changes(&self) -> impl Iterator<Item = (Scenario, &Run)> {
        Scenario::ALL.into_iter().filter_map(|change| Some((change, self.changes.get(&change)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(day: &str) -> Run {
        Run { day: day.to_owned(), machine: "small".to_owned(), together: false, measured: BTreeMap::new() }
    }

    #[test]
    fn a_new_measurement_replaces_only_its_change() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        let mut results = Results::read(&path).unwrap();
        results.replace(Scenario::Nothing, run("2026-01-01"));
        results.replace(Scenario::EtcdRolled, run("2026-01-01"));
        results.write(&path).unwrap();

        let mut results = Results::read(&path).unwrap();
        results.replace(Scenario::EtcdRolled, run("2026-02-02"));
        let days: Vec<_> = results.changes().map(|(change, it)| (change, it.day.as_str())).collect();
        assert_eq!(days, [(Scenario::Nothing, "2026-01-01"), (Scenario::EtcdRolled, "2026-02-02")]);
    }

    #[test]
    fn an_invalid_file_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        base_fs::write_public(&path, b"{\"unheard-of\": 1}").unwrap();
        Results::read(&path).unwrap_err();
    }
}
