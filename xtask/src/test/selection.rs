//! Selects tests by the arguments of libtest. No I/O.
//!
//! libtest runs the tests that match any of its filters, so it cannot combine a suite with a filter.
//! It also reports success if nothing matches.

use anyhow::{Context as _, Result, ensure};

/// The options of libtest whose value is the next argument, besides `--skip`.
const WITH_VALUE: [&str; 4] = ["--test-threads", "--format", "--color", "--logfile"];
/// These tests take two hours, so they run only if a filter contains this name.
const ON_REQUEST: &str = "cgroup_v2";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Test {
    pub(super) name: String,
    /// Whether it has `#[ignore]`.
    pub(super) is_long: bool,
}

/// Whether the tests with `#[ignore]` run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Long {
    #[default]
    Excluded,
    Included,
    Only,
}

#[derive(Debug, Default)]
pub(super) struct Selection {
    filters: Vec<String>,
    skipped: Vec<String>,
    is_exact: bool,
    pub(super) long: Long,
    /// Whether to print the names instead of running the tests.
    pub(super) only_lists: bool,
    /// The arguments that select nothing, such as `--nocapture`.
    pub(super) options: Vec<String>,
}

impl Selection {
    pub(super) fn parse(arguments: &[String], long: Long) -> Result<Self> {
        let mut selection = Self { long, ..Self::default() };
        let mut arguments = arguments.iter().cloned();
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().with_context(|| format!("{argument} needs a value"));
            match argument.as_str() {
                "--exact" => selection.is_exact = true,
                "--list" => selection.only_lists = true,
                "--ignored" => selection.long = Long::Only,
                "--include-ignored" => selection.long = Long::Included,
                "--skip" => selection.skipped.push(value()?),
                option if WITH_VALUE.contains(&option) => {
                    selection.options.push(format!("{option}={}", value()?));
                }
                other => match other.strip_prefix("--skip=") {
                    Some(skipped) => selection.skipped.push(skipped.to_owned()),
                    None if other.starts_with('-') => selection.options.push(argument),
                    None => selection.filters.push(argument),
                },
            }
        }
        Ok(selection)
    }

    /// Whether it asks for certain tests, and not for whole suites.
    pub(super) fn is_narrowed(&self) -> bool {
        !self.filters.is_empty() || self.long == Long::Only
    }

    pub(super) fn includes(&self, test: &Test) -> bool {
        let matches = |pattern: &String| self.matches(pattern, test);
        let has_right_length = match self.long {
            Long::Excluded => !test.is_long,
            Long::Included => true,
            Long::Only => test.is_long,
        };
        let is_requested = if test.name.starts_with(&format!("hosted::{ON_REQUEST}::")) {
            self.filters.iter().any(|filter| filter.contains(ON_REQUEST) && matches(filter))
        } else {
            self.filters.is_empty() || self.filters.iter().any(matches)
        };
        has_right_length && is_requested && !self.skipped.iter().any(matches)
    }

    /// Fails unless each filter matches one of the tests that were selected from all suites.
    pub(super) fn check(&self, selected: &[&Test]) -> Result<()> {
        for filter in &self.filters {
            ensure!(
                selected.iter().any(|test| self.matches(filter, test)),
                "no test matches `{filter}`: check --suite, and add --long for a long test"
            );
        }
        Ok(())
    }

    fn matches(&self, pattern: &str, test: &Test) -> bool {
        if self.is_exact { test.name == pattern } else { test.name.contains(pattern) }
    }
}

/// Reads the output of `--list` and of `--list --ignored`.
pub(super) fn parse_lists(all: &str, ignored: &str) -> Vec<Test> {
    let test = |line: &str| {
        let name = line.strip_suffix(": test")?.to_owned();
        Some(Test { name, is_long: ignored.lines().any(|other| other == line) })
    };
    all.lines().filter_map(test).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: &str = "local::etcd::a: test\nlocal::etcd::b: test\nlocal::keys::a: test\n\
                       hosted::cgroup_v2::a: test\n\n4 tests, 0 benchmarks\n";

    fn selected(arguments: &[&str], long: Long) -> Result<Vec<String>> {
        let arguments: Vec<_> = arguments.iter().map(ToString::to_string).collect();
        let selection = Selection::parse(&arguments, long)?;
        let tests = parse_lists(ALL, "local::etcd::b: test\n");
        let selected: Vec<_> = tests.iter().filter(|test| selection.includes(test)).collect();
        selection.check(&selected)?;
        Ok(selected.iter().map(|test| test.name.clone()).collect())
    }

    #[test]
    fn arguments_select_as_in_libtest() {
        for (arguments, long, expected) in [
            (&[][..], Long::Excluded, &["local::etcd::a", "local::keys::a"][..]),
            (&["etcd::", "--test-threads", "2"], Long::Included, &["local::etcd::a", "local::etcd::b"]),
            (&["--ignored"], Long::Excluded, &["local::etcd::b"]),
            (&["--skip", "keys", "--skip=::b"], Long::Included, &["local::etcd::a"]),
            (&["--exact", "local::keys::a"], Long::Excluded, &["local::keys::a"]),
        ] {
            assert_eq!(selected(arguments, long).unwrap(), expected, "{arguments:?}");
        }
    }

    #[test]
    fn every_filter_must_match() {
        for arguments in [&["etcd::", "renamed::"][..], &["etcd::b"], &["--exact", "etcd::a"]] {
            let error = selected(arguments, Long::Excluded).unwrap_err().to_string();
            assert!(error.starts_with("no test matches"), "{error}");
        }
    }

    #[test]
    fn the_emulated_machine_runs_only_by_name() {
        assert_eq!(selected(&["::a"], Long::Included).unwrap(), ["local::etcd::a", "local::keys::a"]);
        assert_eq!(selected(&["cgroup_v2::"], Long::Excluded).unwrap(), ["hosted::cgroup_v2::a"]);
    }
}
