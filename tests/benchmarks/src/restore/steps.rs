//! Finds the duration of each step of a restore in the logs. No I/O.

use std::ops::Range;

use anyhow::{Context as _, Result};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::sample::Sample;

/// The supervisor logs this once the restored data is installed.
pub(super) const ETCD_STARTS: &str = "startup: starting etcd ";

/// Seconds by the name of the step, in the order of a restore.
#[derive(Debug, Default)]
pub(super) struct Steps(pub(super) Vec<(String, Sample)>);

impl Steps {
    /// Adds one restore. Each phase ends at a log line.
    pub(super) fn add(&mut self, period: Range<OffsetDateTime>, up_log: &str, etcd_log: &str) -> Result<()> {
        let first = |text| {
            let time = |line: &str| OffsetDateTime::parse(line.split_once(' ')?.0, &Rfc3339).ok();
            let mut lines = etcd_log.lines().filter(|line| line.contains(text));
            lines.find_map(time).with_context(|| format!("etcd's log lacks {text:?}"))
        };

        let mut start = period.start;
        for (phase, end, log) in [
            ("Plan and download", first("")?, up_log),
            ("Get certificates and validate", first("restoring into a new cluster")?, ""),
            ("Build the data directory", first("step=Build")?, etcd_log),
            ("Install it and remove the download", first(ETCD_STARTS)?, ""),
            ("Start etcd", period.end, ""),
        ] {
            self.push(format!("**{phase}**"), (end - start).as_seconds_f64());
            for (step, seconds) in log.lines().filter_map(logged_step) {
                self.push(step.to_owned(), seconds);
            }
            start = end;
        }
        Ok(())
    }

    fn push(&mut self, name: String, seconds: f64) {
        match self.0.iter_mut().find(|(known, _)| *known == name) {
            Some((_, sample)) => sample.0.push(seconds),
            None => self.0.push((name, Sample(vec![seconds]))),
        }
    }
}

fn logged_step(line: &str) -> Option<(&str, f64)> {
    let (step, seconds) = line.split_once("completed restore step step=\"")?.1.split_once("\" seconds=")?;
    Some((step, seconds.parse().ok()?))
}
