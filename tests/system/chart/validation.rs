//! Runs the table in `tests/system/chart/settings.yaml` against the chart and the binaries.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};
use serde::Deserialize;
use serde_json::{Map, Value};
use supervisor_runtime::config::Document;
use tempfile::NamedTempFile;
use test_harness::chart::{Process, Rendered, dry_run, read_chart_file};

use crate::chart::{CHART, EVERYTHING, RESTORE};

/// Values by their full key, such as `etcd.replicas`.
type Row = Map<String, Value>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Table {
    valid: Vec<Row>,
    invalid: BTreeMap<String, Vec<Value>>,
    invalid_for_a_process: BTreeMap<String, Vec<(String, String)>>,
}

fn table() -> Result<Table> {
    Ok(serde_json::from_value(read_chart_file("tests/system/chart", "settings.yaml")?)?)
}

/// Returns the results of the chart and of `pilothouse up`.
fn apply(row: &Row) -> Result<(Result<Rendered>, Result<()>)> {
    let mut shared = row.clone();
    let local = shared.remove("up").map(serde_json::from_value).transpose()?.unwrap_or_default();
    let file = |rows: &[&Row]| {
        let (mut values, file) = (Document::default(), NamedTempFile::new()?);
        for (key, value) in rows.iter().copied().flatten() {
            values.set(key, value.clone());
        }
        serde_json::to_writer(&file, &values)?;
        anyhow::Ok(file)
    };
    let (chart, up) = (file(&[&shared])?, file(&[&shared, &local])?);
    Ok((Rendered::of(CHART, &[&chart.path().to_string_lossy()], &[]), dry_run(up.path())))
}

fn is_rejected<T>(result: Result<T>, key: &str) -> Result<()> {
    let Err(error) = result else { bail!("accepted") };
    // Helm's schema errors name a key as `/a/b` or `/a/0`, or as a property of `/a`.
    let separators = ["': additional properties '", "': missing property '", "/"];
    let text = separators.iter().fold(error.to_string(), |text, it| text.replace(it, "."));
    let with_dots = key.replace('[', ".").replace(']', "");
    ensure!(text.contains(key) || text.contains(&with_dots), "does not name {key}: {error}");
    Ok(())
}

/// Reports all failed rows at once.
fn report(results: Vec<(String, Result<()>)>) {
    assert!(!results.is_empty());
    let failures =
        results.into_iter().filter_map(|(row, result)| Some(format!("{row}: {:#}", result.err()?)));
    let failures: Vec<_> = failures.collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn valid_settings_are_accepted_by_the_chart_by_up_and_by_every_process() -> Result<()> {
    let (mut results, mut checked) = (Vec::new(), BTreeSet::new());
    for row in table()?.valid {
        let ((chart, up), row) = (apply(&row)?, Value::from(row));
        for process in chart.iter().flat_map(Process::all).filter(|it| checked.insert(it.clone())) {
            results.push((format!("{}, {row}", process.name), process.check(&[])));
        }
        results.extend([(format!("chart, {row}"), chart.map(drop)), (format!("up, {row}"), up)]);
    }
    report(results);
    Ok(())
}

#[test]
fn invalid_settings_are_rejected_by_key_in_the_chart_and_in_up() -> Result<()> {
    let mut results = Vec::new();
    for (key, examples) in table()?.invalid {
        for example in examples {
            let row =
                example.as_object().cloned().unwrap_or_else(|| Row::from_iter([(key.clone(), example)]));
            let ((chart, up), row) = (apply(&row)?, Value::from(row));
            results.push((format!("chart, {row}"), is_rejected(chart, &key)));
            results.push((format!("up, {row}"), is_rejected(up, &key)));
        }
    }
    report(results);
    Ok(())
}

#[test]
fn the_argument_check_reaches_the_validation_of_every_process() -> Result<()> {
    let (mut rows, mut results) = (table()?.invalid_for_a_process, Vec::new());
    for process in Process::all(&Rendered::of(CHART, &[EVERYTHING, RESTORE], &[])?) {
        for (key, set) in rows.remove(&process.name).expect("every process has rows") {
            results.push((
                format!("{}, {set}", process.name),
                is_rejected(process.check(&[set]), &format!("{key}: ")),
            ));
        }
    }
    assert!(rows.is_empty(), "no such containers: {rows:?}");
    report(results);
    Ok(())
}
