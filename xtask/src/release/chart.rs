//! Packages the chart with the released images as its defaults, and pushes it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::Arguments;
use super::archive::write_text;
use crate::architecture::Architecture;
use crate::components;
use crate::images::DEFAULT_REPOSITORY;
use crate::{checkout, program, requirements};

pub(super) const NAME: &str = "hosted-control-plane";
/// The default of `prometheusRule.runbookUrl`, relative to the root of the repository.
const RUNBOOKS: &str = "docs/runbooks.md";

/// Returns the user's Helm. Without one, builds Helm from source.
pub(super) fn helm() -> Result<PathBuf> {
    match requirements::find("helm") {
        Some(helm) => Ok(helm),
        None => {
            components::ensure_helm(4).context("helm is not on the PATH and cannot be built: install Helm")
        }
    }
}

/// Writes the chart's package to `output` and returns its path. `digests` are by image name.
///
/// The digests and architectures go into files of the chart instead of its values, because `helm upgrade
/// --reuse-values` would otherwise keep the images of the previous release.
pub(super) fn package(
    helm: &Path,
    arguments: &Arguments,
    version: &str,
    digests: &BTreeMap<String, String>,
    architectures: &[Architecture],
    work: &Path,
    output: &Path,
) -> Result<PathBuf> {
    let chart = work.join(NAME);
    let source = checkout::root().join("charts").join(NAME);
    program::run(program::program("cp").arg("-R").arg(source).arg(&chart))?;
    let path = chart.join("values.yaml");
    let values = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    write_text(&path, &released_values(&values, &arguments.registry, arguments.source_url.as_deref())?)?;
    write_text(&chart.join("digests.json"), &serde_json::to_string_pretty(digests)?)?;
    let architectures: Vec<_> = architectures.iter().map(|it| it.name()).collect();
    write_text(&chart.join("architectures.json"), &serde_json::to_string(&architectures)?)?;
    let mut command = program::program(helm);
    command.arg("package").arg(&chart).args(["--version", version, "--app-version", version]);
    program::output(command.arg("--destination").arg(output))?;
    Ok(output.join(format!("{NAME}-{version}.tgz")))
}

/// Pushes the package and returns the digest of its manifest.
pub(super) fn push(helm: &Path, package: &Path, arguments: &Arguments) -> Result<String> {
    let registry = &arguments.registry;
    eprintln!("Pushing {registry}/{NAME}");
    let mut command = program::program(helm);
    command.arg("push").arg(package).arg(format!("oci://{registry}"));
    let output = program::combined_output(command.args(arguments.plain_http.then_some("--plain-http")))?;
    let digest = output.lines().find_map(|line| line.strip_prefix("Digest: "));
    Ok(digest.with_context(|| format!("`helm push` printed no digest: {output}"))?.to_owned())
}

/// Changes the defaults as text, which keeps the comments for `helm show values`.
fn released_values(values: &str, registry: &str, source_url: Option<&str>) -> Result<String> {
    let set = |values: &str, key: &str, old: &str, new: &str| {
        let line = format!("\n  {key}: {old}\n");
        ensure!(values.contains(&line), "values.yaml has no line `{}`", line.trim());
        Ok(values.replace(&line, &format!("\n  {key}: {new:?}\n")))
    };
    let values = set(values, "pilothouse", DEFAULT_REPOSITORY, registry)?;
    match source_url {
        Some(url) => {
            set(&values, "runbookUrl", RUNBOOKS, &format!("{}/{RUNBOOKS}", url.trim_end_matches('/')))
        }
        None => Ok(values),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_release_changes_only_the_registry_and_the_runbook_url() {
        let source =
            fs::read_to_string(checkout::root().join("charts").join(NAME).join("values.yaml")).unwrap();
        let released = released_values(&source, "r.example:5000/a", Some("https://git.example/v1/")).unwrap();
        let mut expected: Value = serde_saphyr::from_str(&source).unwrap();
        expected["images"]["pilothouse"] = "r.example:5000/a".into();
        expected["prometheusRule"]["runbookUrl"] = "https://git.example/v1/docs/runbooks.md".into();
        assert_eq!(serde_saphyr::from_str::<Value>(&released).unwrap(), expected);
    }
}
