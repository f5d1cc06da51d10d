//! Temporary copies of a chart, with another version or as a dependency of a parent chart.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::chart::rendered::{Rendered, checkout};

/// A temporary directory for chart copies. It is deleted on drop.
#[derive(Debug)]
pub struct ChartCopies {
    directory: TempDir,
}

impl ChartCopies {
    /// Creates the directory.
    pub fn new() -> Result<Self> {
        Ok(Self { directory: tempfile::tempdir().context("cannot create a temporary directory")? })
    }

    /// Copies the chart, sets its version and app version, and returns the copy's path.
    pub fn with_version(&self, chart: &str, version: &str) -> Result<PathBuf> {
        let copy = self.directory.path().join("copy");
        copy_directory(&checkout().join(chart), &copy)?;
        let file = copy.join("Chart.yaml");
        let text = fs::read_to_string(&file)?;
        let version = |line: &str| match line.split_once(": ") {
            Some((key @ ("version" | "appVersion"), _)) => format!("{key}: {version}\n"),
            _ => format!("{line}\n"),
        };
        write(&file, &text.lines().map(version).collect::<String>())?;
        Ok(copy)
    }

    /// Copies the main chart, replaces etcd's volume claim with an emptyDir, and returns the copy's path.
    pub fn with_etcd_in_an_empty_dir(&self) -> Result<PathBuf> {
        let copy = self.directory.path().join("ephemeral");
        copy_directory(&checkout().join("charts/hosted-control-plane"), &copy)?;
        let file = copy.join("templates/etcd/statefulset.yaml");
        let text = fs::read_to_string(&file)?;
        // The claim follows the Pod's list of volumes, and ends at the next unindented line.
        let (before, claim) = text.split_once("  volumeClaimTemplates:").context("etcd has no claim")?;
        let after = &claim[claim.find("\n{{").context("the claim has no end")?..];
        write(&file, &[before, "        - {name: data, emptyDir: {}}", after].concat())?;
        Ok(copy)
    }

    /// Renders a copy of the chart that has another version.
    pub fn render_with_version(
        &self,
        chart: &str,
        version: &str,
        values: &[&str],
        settings: &[&str],
    ) -> Result<Rendered> {
        Rendered::at(&self.with_version(chart, version)?, values, settings)
    }

    /// Returns a parent chart that has the chart twice, under the aliases `one` and `two`.
    pub fn with_two_aliases(&self, chart: &str) -> Result<PathBuf> {
        let parent = self.directory.path().join("aliases");
        copy_directory(&checkout().join(chart), &parent.join("charts/child"))?;
        let alias = |name| format!("{{name: hosted-control-plane, version: '*', alias: {name}}}");
        let dependencies = format!("dependencies: [{}, {}]\n", alias("one"), alias("two"));
        write(
            &parent.join("Chart.yaml"),
            &format!("apiVersion: v2\nname: parent\nversion: 1.0.0\n{dependencies}"),
        )?;
        Ok(parent)
    }

    /// Renders a parent chart that has the chart as a conditional dependency, and `values` as its values.yaml.
    pub fn render_in_parent(&self, chart: &str, values: &serde_json::Value) -> Result<Rendered> {
        let parent = self.directory.path().join("parent");
        let name =
            Path::new(chart).file_name().and_then(|name| name.to_str()).context("a chart has a name")?;
        copy_directory(&checkout().join(chart), &parent.join("charts").join(name))?;
        let dependency =
            format!("dependencies: [{{name: {name}, version: '*', condition: {name}.enabled}}]\n");
        write(
            &parent.join("Chart.yaml"),
            &format!("apiVersion: v2\nname: parent\nversion: 1.0.0\n{dependency}"),
        )?;
        write(&parent.join("values.yaml"), &values.to_string())?;
        Rendered::at(&parent, &[], &[])
    }
}

fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to).with_context(|| format!("cannot create {}", to.display()))?;
    for entry in fs::read_dir(from).with_context(|| format!("cannot read {}", from.display()))? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), &target).with_context(|| format!("cannot write {}", target.display()))?;
        }
    }
    Ok(())
}

fn write(path: &Path, text: &str) -> Result<()> {
    File::create(path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .with_context(|| format!("cannot write {}", path.display()))
}
