//! The archive in memory. All content is redacted when it is added.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::Value;
use time::OffsetDateTime;
use verdict::{ControlPlaneStatus, Report, Verdict, table};

use crate::diagnose::log_tail::LogTail;
use crate::diagnose::redact::Redactor;

/// The files that were collected, and the reasons why others are missing.
#[derive(Debug)]
pub(crate) struct Archive {
    redactor: Redactor,
    files: BTreeMap<String, String>,
    problems: Vec<String>,
}

impl Archive {
    pub(crate) fn new() -> Result<Self> {
        let redactor = Redactor::new().context("cannot compile the redaction rules")?;
        let mut archive = Self { redactor, files: BTreeMap::new(), problems: Vec::new() };
        archive.add_text("version.txt", &format!("pilothouse {}\n", base_telemetry::VERSION));
        Ok(archive)
    }

    /// Describes each source that could not be read. The archive has them in `problems.txt`.
    pub(crate) fn problems(&self) -> &[String] {
        &self.problems
    }

    /// Returns a gzip-compressed tar file with all files in the directory `root`.
    pub(crate) fn pack(&self, root: &str, now: OffsetDateTime) -> std::io::Result<Vec<u8>> {
        let mut files: Vec<_> = self.files.iter().map(|(name, content)| (name.as_str(), content)).collect();
        let problems = self.problems.join("\n") + "\n";
        if !self.problems.is_empty() {
            files.push(("problems.txt", &problems));
        }

        let mut builder = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        for (name, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(now.unix_timestamp().try_into().unwrap_or_default());
            builder.append_data(&mut header, format!("{root}/{name}"), content.as_bytes())?;
        }
        builder.into_inner()?.finish()
    }

    pub(crate) fn add_text(&mut self, name: &str, text: &str) {
        self.files.insert(name.to_owned(), self.redactor.text(text));
    }

    pub(crate) fn add_json(&mut self, name: &str, mut value: Value) {
        self.redactor.json(&mut value);
        self.files.insert(name.to_owned(), format!("{value:#}\n"));
    }

    pub(super) fn add_log(&mut self, name: &str, log: LogTail) {
        self.add_text(&format!("logs/{name}.log"), &log.into_text());
    }

    pub(crate) fn add_status(&mut self, status: &ControlPlaneStatus) {
        let now = OffsetDateTime::now_utc();
        let verdict = Verdict::of(status, now);
        self.add_text("status.txt", &table(status, &verdict, now));
        match serde_json::to_value(Report { verdict: &verdict, instances: &status.instances }) {
            Ok(value) => self.add_json("status.json", value),
            Err(error) => self.add_problem("the status", &error.to_string()),
        }
    }

    pub(crate) fn add_problem(&mut self, source: &str, reason: &str) {
        self.problems.push(self.redactor.text(&format!("cannot read {source}: {reason}")));
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use flate2::read::GzDecoder;

    use super::*;

    #[test]
    fn every_kind_of_content_is_redacted() {
        let mut archive = Archive::new().unwrap();
        archive.add_text("text.txt", "token=planted");
        archive.add_json("object.json", serde_json::json!({ "token": "planted" }));
        let mut log = LogTail::default();
        log.push(b"\xff token=planted");
        archive.add_log("etcd-0", log);
        archive.add_problem("a log", "cannot reach https://user:planted@proxy");

        let packed = archive.pack("root", OffsetDateTime::UNIX_EPOCH).unwrap();
        let mut names = Vec::new();
        for entry in tar::Archive::new(GzDecoder::new(packed.as_slice())).entries().unwrap() {
            let (mut entry, mut content) = (entry.unwrap(), String::new());
            entry.read_to_string(&mut content).unwrap();
            assert!(!content.contains("planted"), "{content}");
            names.push(entry.path().unwrap().display().to_string());
        }
        let expected = ["logs/etcd-0.log", "object.json", "text.txt", "version.txt", "problems.txt"];
        assert_eq!(names, expected.map(|name| format!("root/{name}")));
    }
}
