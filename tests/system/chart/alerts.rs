//! Tests the rendered alerts with promtool, and checks that each has a test and a runbook.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use test_harness::chart::Rendered;

use crate::chart::CHART;

const TESTS: &str = include_str!("alerts.yaml");
const RUNBOOKS: &str = include_str!("../../../docs/runbooks.md");

/// The `spec` of the `PrometheusRule`, which has the format of a Prometheus rule file.
fn rules(settings: &[&str]) -> Result<Value> {
    let enabled = [
        "podMonitor.enabled=true",
        "prometheusRule.enabled=true",
        r#"backup.url="s3://bucket/demo""#,
        r#"backup.recipients=["age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"]"#,
    ];
    let rendered = Rendered::of(CHART, &[], &[&enabled, settings].concat())?;
    Ok(rendered.object("PrometheusRule", "demo")?["spec"].clone())
}

fn alerts(rules: &Value) -> impl Iterator<Item = &Value> {
    rules["groups"].as_array().into_iter().flatten().filter_map(|group| group["rules"].as_array()).flatten()
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the files are temporary and not secret")]
fn promtool_accepts_the_rules_and_their_tests_pass() -> Result<()> {
    let directory = tempfile::tempdir()?;
    std::fs::write(directory.path().join("rules.json"), rules(&[])?.to_string())?;
    std::fs::write(directory.path().join("alerts.yaml"), TESTS)?;
    for arguments in [["check", "rules", "rules.json"], ["test", "rules", "alerts.yaml"]] {
        let output = Command::new("promtool").args(arguments).current_dir(&directory).output();
        let output = output.context("cannot start promtool")?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(output.status.success(), "promtool {arguments:?}: {text}");
    }
    Ok(())
}

#[test]
fn every_alert_has_a_test_and_links_to_its_runbook() -> Result<()> {
    let rules = rules(&[])?;
    for alert in alerts(&rules) {
        let name = alert["alert"].as_str().context("an alert has no name")?;
        assert!(TESTS.contains(&format!("alertname=\"{name}\"")), "{name} has no test");
        assert!(RUNBOOKS.contains(&format!("\n## {name}\n")), "{name} has no runbook");
        assert_eq!(alert["annotations"]["runbook_url"], format!("docs/runbooks.md#{}", name.to_lowercase()));
    }
    assert_eq!(alerts(&rules).count(), RUNBOOKS.matches("\n## Pilothouse").count());
    Ok(())
}

#[test]
fn an_alert_can_be_disabled_but_only_by_its_name() -> Result<()> {
    let fewer = rules(&[r#"prometheusRule.disabledAlerts=["PilothouseEtcdDiskSlow"]"#])?;
    assert!(alerts(&fewer).all(|alert| alert["alert"] != "PilothouseEtcdDiskSlow"));
    assert_eq!(alerts(&fewer).count() + 1, alerts(&rules(&[])?).count());
    let error = rules(&[r#"prometheusRule.disabledAlerts=["DiskSlow"]"#]).expect_err("an unknown name");
    assert!(error.to_string().contains("There is no alert DiskSlow"), "{error}");
    Ok(())
}
