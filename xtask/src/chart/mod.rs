//! `cargo xtask chart`: generates files from the chart's values.yaml, and checks the charts without
//! a cluster. Helm, its plugins and all schemas come from pinned Go modules.

mod annotated;
mod checks;
mod openapi;
mod schema;
mod table;
mod unused;

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::checkout;
use annotated::Annotated;

pub(crate) use checks::check;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Generate values.schema.json, docs/reference/values.md and reserved-flags.json.
    Generate,
    /// Check the generated files, lint the charts, run their unit tests and validate their objects.
    Check,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    match arguments.action {
        Action::Generate => {
            for generated in generated()? {
                generated.write()?;
            }
            Ok(())
        }
        Action::Check => check(),
    }
}

/// The directory of the main chart.
fn folder() -> PathBuf {
    checkout::root().join("charts/hosted-control-plane")
}

/// A generated file.
struct Generated {
    path: PathBuf,
    content: String,
}

fn annotated() -> Result<Annotated> {
    Annotated::parse(&read(&folder().join("values.yaml"))?)
}

fn generated() -> Result<[Generated; 3]> {
    let annotated = annotated()?;
    let schema = serde_json::to_string_pretty(&schema::schema(&annotated)?)? + "\n";
    Ok([
        Generated { path: folder().join("values.schema.json"), content: schema },
        Generated { path: folder().join("reserved-flags.json"), content: reserved_flags()? },
        Generated {
            path: checkout::root().join("docs/reference/values.md"),
            content: table::page(&annotated),
        },
    ])
}

/// The flags that the chart rejects in `extraArgs`, with their messages, by section of values.yaml.
fn reserved_flags() -> Result<String> {
    let mut sections = serde_json::Map::new();
    for component in base_names::Component::ALL {
        for (flag, reservation) in supervisor_flags::reserved_flags(component) {
            let section =
                sections.entry(component.descriptor().values_key).or_insert(serde_json::Value::Null);
            section[flag] = reservation.explain(supervisor_flags::Interface::Chart).into();
        }
    }
    Ok(serde_json::to_string_pretty(&sections)? + "\n")
}

impl Generated {
    fn write(&self) -> Result<()> {
        File::create(&self.path)
            .and_then(|mut file| file.write_all(self.content.as_bytes()))
            .with_context(|| format!("cannot write {}", self.path.display()))
    }

    fn check(&self) -> Result<()> {
        if fs::read_to_string(&self.path).is_ok_and(|found| found == self.content) {
            return Ok(());
        }
        bail!("{} is out of date; run `cargo xtask chart generate`", self.path.display())
    }
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}
