//! Runs the validation of the Pilothouse binaries on values and on container arguments.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use base_names::Component;
use serde_json::Value;
use supervisor_runtime::config::{Document, ValueArguments};

use crate::chart::rendered::{Rendered, containers, strings};

/// A container that passes settings to a Pilothouse binary.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process {
    /// The name of the container.
    pub name: String,
    binary: String,
    subcommand: String,
    arguments: Vec<String>,
}

impl Process {
    /// Returns all processes of a release.
    pub fn all(rendered: &Rendered) -> impl Iterator<Item = Self> {
        rendered.pods().flat_map(|(_, pod)| containers(pod)).filter_map(Self::of)
    }

    /// Returns the process of the container `name`.
    pub fn named(rendered: &Rendered, name: &str) -> Result<Self> {
        Self::all(rendered).find(|it| it.name == name).with_context(|| format!("no container {name}"))
    }

    fn of(container: &Value) -> Option<Self> {
        let mut words = ["command", "args"].into_iter().flat_map(|key| strings(&container[key]));
        let (binary, subcommand) = (words.next()?.rsplit('/').next()?, words.next()?);
        let is_ours = Component::ALL.iter().any(|it| it.supervisor() == binary);
        let takes_settings = !["install", "check-release"].contains(&subcommand);
        (is_ours && takes_settings).then_some(Self {
            name: container["name"].as_str()?.to_owned(),
            binary: binary.to_owned(),
            subcommand: subcommand.to_owned(),
            arguments: words.map(|word| expand(word, &container["env"])).collect(),
        })
    }

    /// Returns the keys that the arguments set.
    pub fn settings(&self) -> Result<Document> {
        let values =
            |flag| self.split().0.iter().filter_map(|it| it.strip_prefix(flag)).map(str::to_owned).collect();
        Ok(ValueArguments { values: Vec::new(), set_json: values("--set-json="), set: values("--set=") }
            .document()?)
    }

    /// Lets the binary validate its arguments, followed by `overrides`.
    pub fn check(&self, overrides: &[String]) -> Result<()> {
        let (own, child) = self.split();
        let mut command = binary(&self.binary)?;
        // `restore` validates its settings and exits, unless it runs in the first Pod.
        command.arg(if self.subcommand == "run" { "check" } else { &self.subcommand });
        // The hostname of this machine may not be a valid instance name.
        command.arg("--set=instance.name=demo-1").args(own);
        run(command.args(overrides).args(child), 78)
    }

    fn split(&self) -> (&[String], &[String]) {
        self.arguments
            .split_at(self.arguments.iter().position(|it| it == "--").unwrap_or(self.arguments.len()))
    }
}

/// Validates a values file with `pilothouse up`.
pub fn dry_run(values: &Path) -> Result<()> {
    let state = tempfile::tempdir().context("cannot create a temporary directory")?;
    run(
        binary("pilothouse")?
            .args(["up", "--dry-run", "-f"])
            .arg(values)
            .arg("--state-dir")
            .arg(state.path()),
        2,
    )
}

/// Expands variables from the downward API, as the kubelet does.
fn expand(word: &str, environment: &Value) -> String {
    environment.as_array().into_iter().flatten().fold(word.to_owned(), |word, variable| {
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            Some("status.podIP") => "192.0.2.1",
            Some("status.podIPs") => "192.0.2.1,2001:db8::1",
            _ => "demo-1",
        };
        word.replace(&format!("$({})", variable["name"].as_str().unwrap_or_default()), value)
    })
}

fn binary(name: &str) -> Result<Command> {
    let directory = std::env::var_os("PILOTHOUSE_BINARIES");
    let directory =
        directory.context("PILOTHOUSE_BINARIES is not set; run `cargo xtask test --suite chart`")?;
    let mut command = Command::new(PathBuf::from(directory).join(name));
    command.env_clear();
    Ok(command)
}

/// Fails with the binary's message if it exits with the code `rejected`. Panics for any other failure.
fn run(command: &mut Command, rejected: i32) -> Result<()> {
    let output =
        command.output().with_context(|| format!("cannot start {}", command.get_program().display()))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() != Some(rejected), "{stderr}");
    assert!(output.status.success(), "{command:?} failed with {}: {stderr}", output.status);
    Ok(())
}
