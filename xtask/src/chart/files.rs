//! Reads the main chart's files, and generates those that follow from values.yaml.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use super::annotated::Annotated;
use super::{definitions, schema, table};
use crate::checkout;

/// The sizes of the example fleet, and the presets of each.
const SIZES: [(&str, &[&str]); 4] = [
    ("small", &["values-small.yaml"]),
    ("default", &[]),
    ("medium", &["values-ha.yaml"]),
    ("large", &["values-ha.yaml", "values-large.yaml"]),
];

/// The directory of the main chart.
pub(super) fn folder() -> PathBuf {
    checkout::root().join("charts/hosted-control-plane")
}

/// A generated file.
pub(super) struct Generated {
    path: PathBuf,
    content: String,
}

pub(super) fn annotated() -> Result<Annotated> {
    Annotated::parse(&read(&folder().join("values.yaml"))?)?
        .with_rules(&read(&folder().join("value-rules.yaml"))?)
}

pub(super) fn generated() -> Result<Vec<Generated>> {
    let annotated = annotated()?;
    let mut schema = schema::schema(&annotated)?;
    let [formats, types] = ["formats.yaml", "upstream-types.json"].map(|name| read(&folder().join(name)));
    definitions::add(&mut schema, &formats?, &types?)?;
    let schema = serde_json::to_string_pretty(&schema)? + "\n";
    let mut files = vec![
        Generated { path: folder().join("values.schema.json"), content: schema },
        Generated { path: folder().join("reserved-flags.json"), content: reserved_flags()? },
        Generated {
            path: checkout::root().join("crates/supervisor/runtime/src/config/chart-defaults.json"),
            content: serde_json::to_string_pretty(&annotated.values)? + "\n",
        },
        Generated {
            path: checkout::root().join("docs/reference/values.md"),
            content: table::page(&annotated)?,
        },
    ];

    for (size, presets) in SIZES {
        let path = checkout::root().join(format!("charts/examples/fleet/sizes/{size}.yaml"));
        files.push(Generated { path, content: fleet_size(presets)? });
    }
    Ok(files)
}

/// Returns one document for each of `presets`. A fleet is a chart of its own, and cannot read the main chart's files.
fn fleet_size(presets: &[&str]) -> Result<String> {
    let mut documents = Vec::new();
    for name in presets {
        let values: serde_json::Value = serde_saphyr::from_str(&read(&folder().join(name))?)?;
        documents.push(serde_saphyr::to_string(&values)?);
    }

    let source = if presets.is_empty() { "defaults".to_owned() } else { presets.join(" and ") };
    Ok(format!("# The chart's {source}. See docs/capacity.md#choose-a-size.\n{}", documents.join("---\n")))
}

/// The flags that the chart rejects in `extraArgs`, with their messages, by section of values.yaml.
fn reserved_flags() -> Result<String> {
    let mut sections = serde_json::Map::new();
    for component in base_names::Component::ALL {
        for (flag, reservation) in supervisor_flags::reserved_flags(component) {
            let section =
                sections.entry(component.descriptor().values_key).or_insert(serde_json::Value::Null);
            section[flag] = reservation.explain(supervisor_flags::Launcher::Chart).into();
        }
    }
    Ok(serde_json::to_string_pretty(&sections)? + "\n")
}

impl Generated {
    pub(super) fn write(&self) -> Result<()> {
        File::create(&self.path)
            .and_then(|mut file| file.write_all(self.content.as_bytes()))
            .with_context(|| format!("cannot write {}", self.path.display()))
    }

    pub(super) fn check(&self) -> Result<()> {
        if fs::read_to_string(&self.path).is_ok_and(|found| found == self.content) {
            return Ok(());
        }
        bail!("{} is out of date; run `cargo xtask chart generate`", self.path.display())
    }
}

pub(super) fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}
