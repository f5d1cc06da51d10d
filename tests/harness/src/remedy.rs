//! Follows the remedy of a rejected change word for word. No I/O.

use anyhow::{Context, Result, bail};
use serde_json::Value;
use supervisor_runtime::config::Document;

/// Returns the entries of `acceptedChanges` that a rejection offers.
#[must_use]
pub fn offered_consent(rejection: &str) -> Vec<&str> {
    let ends = rejection.match_indices(" to acceptedChanges");
    ends.filter_map(|(end, _)| rejection[..end].rsplit(' ').next()).collect()
}

/// Returns the values that a rejected restore prints, as JSON.
#[must_use]
pub fn offered_values(rejection: &str) -> Option<&str> {
    Some(rejection.rsplit_once(" as a file")?.0.rsplit_once("save ")?.1)
}

/// Returns the command with which the chart offers to correct a control plane without data.
#[must_use]
pub fn offered_command(rejection: &str) -> Option<&str> {
    rejection.split_once("apply the values again: ")?.1.lines().next()
}

/// Returns the errors in the output of a Helm command that the chart has rejected.
#[must_use]
pub fn chart_errors(output: &str) -> Vec<&str> {
    output.lines().filter_map(|line| line.strip_prefix("  ")).collect()
}

/// Applies the first instruction in `rejection` to `values`. `previous` has the values in use.
///
/// Fails unless a sentence has one of these forms. An alternative after ", or " is ignored.
///
/// - Set KEY to YAML and KEY to YAML
/// - Revert KEY, KEY
/// - Append TEXT to KEY
///
/// In the first two, a key can also be `--FLAG in KEY`.
pub fn follow(rejection: &str, previous: &Document, values: &mut Document) -> Result<()> {
    for sentence in rejection.trim_end_matches('.').split(". ").flat_map(|it| it.split("; ")) {
        let instruction = sentence.split(", or ").next().unwrap_or_default();
        match instruction.split_once(' ') {
            Some(("Set" | "set", settings)) => {
                for setting in settings.split(" and ") {
                    let (key, value) = setting.split_once(" to ").context("a key has no value")?;
                    set(values, key, Some(serde_saphyr::from_str(value)?));
                }
            }
            Some(("Revert" | "revert", keys)) => {
                for key in keys.trim_start_matches("the section ").split(", ") {
                    set(values, key, get(previous, key));
                }
            }
            Some(("Append" | "append", rest)) => {
                let (entry, key) = rest.split_once(" to ").context("an entry has no key")?;
                let mut entries = list(values, key);
                if !entries.iter().any(|it| it == entry) {
                    entries.push(entry.to_owned());
                }
                values.set(key, entries);
            }
            _ => continue,
        }
        return Ok(());
    }

    bail!("no instruction can be followed in: {rejection}")
}

fn list(values: &Document, key: &str) -> Vec<String> {
    let entries = values.get(key).and_then(Value::as_array).into_iter().flatten();
    entries.filter_map(Value::as_str).map(str::to_owned).collect()
}

fn get(values: &Document, key: &str) -> Option<Value> {
    let Some((flag, key)) = key.split_once(" in ") else { return values.get(key).cloned() };
    list(values, key).iter().find_map(|it| it.strip_prefix(&format!("{flag}="))).map(Value::from)
}

fn set(values: &mut Document, key: &str, value: Option<Value>) {
    match (key.split_once(" in "), value) {
        (Some((flag, key)), value) => {
            let mut arguments = list(values, key);
            arguments.retain(|it| !it.starts_with(&format!("{flag}=")));
            arguments.extend(value.as_ref().and_then(Value::as_str).map(|it| format!("{flag}={it}")));
            values.set(key, arguments);
        }
        (None, value) => {
            values.remove(key);
            if let Some(value) = value {
                values.set(key, value);
            }
        }
    }
}
