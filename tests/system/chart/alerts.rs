//! Tests the rendered alerts with promtool, and checks that each has a test and a runbook.

mod buckets;
mod dashboard;
pub(crate) mod queries;

use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use test_harness::chart::Rendered;

use crate::chart::CHART;

const TESTS: &str = include_str!("alerts.yaml");
const RUNBOOKS: &str = include_str!("../../../docs/runbooks.md");

fn render(settings: &[&str]) -> Result<Rendered> {
    let enabled = [
        "podMonitor.enabled=true",
        "prometheusRule.enabled=true",
        r#"backup.url="s3://bucket/demo""#,
        r#"backup.recipients=["age178zfmv03u6pqk6yyhfg4em96uznve7t678lwhvqlp9fnk2qtxu8sgwem9d"]"#,
    ];
    Rendered::of(CHART, &[], &[&enabled, settings].concat())
}

/// The `spec` of the `PrometheusRule`, which has the format of a Prometheus rule file.
fn rules(settings: &[&str]) -> Result<Value> {
    Ok(render(settings)?.object("PrometheusRule", "demo")?["spec"].clone())
}

fn alerts(rules: &Value) -> impl Iterator<Item = &Value> {
    let groups = rules["groups"].as_array().into_iter().flatten();
    let all = groups.filter_map(|group| group["rules"].as_array()).flatten();
    all.filter(|rule| rule.get("record").is_none())
}

/// Checks `rules`, and runs `tests` on them.
#[expect(clippy::disallowed_methods, reason = "the files are temporary and not secret")]
fn promtool(rules: &Value, tests: &str) -> Result<()> {
    let directory = tempfile::tempdir()?;
    std::fs::write(directory.path().join("rules.json"), rules.to_string())?;
    std::fs::write(directory.path().join("alerts.yaml"), tests)?;
    for arguments in [["check", "rules", "rules.json"], ["test", "rules", "alerts.yaml"]] {
        let output = Command::new("promtool").args(arguments).current_dir(&directory).output();
        let output = output.context("cannot start promtool")?;
        let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
        ensure!(output.status.success(), "promtool {arguments:?}: {text}");
    }
    Ok(())
}

/// Returns the series of a healthy release in which the container `missing` has no Pod.
fn series_without(rendered: &Rendered, missing: Option<&str>) -> Vec<Value> {
    let mut series = Vec::new();
    for (container, replicas) in workloads(rendered) {
        if Some(container) == missing {
            continue;
        }

        let mut metrics = vec!["up", "pilothouse_supervisor_ready"];
        if container == "etcd-backup" {
            metrics.push("pilothouse_backup_latest_restorable_timestamp_seconds");
        }
        for replica in 0..replicas {
            let labels = format!(r#"job="tenants/demo", container="{container}", pod="{replica}""#);
            for metric in &metrics {
                series.push(json!({"series": format!("{metric}{{{labels}}}"), "values": "1x20"}));
            }
        }
    }
    series
}

/// Returns the main container and the number of replicas of each workload.
fn workloads(rendered: &Rendered) -> Vec<(&str, u64)> {
    let mut found = Vec::new();
    for workload in rendered.kind("Deployment").chain(rendered.kind("StatefulSet")) {
        let spec = &workload["spec"];
        let container = spec["template"]["spec"]["containers"][0]["name"].as_str();
        found.extend(container.zip(spec["replicas"].as_u64()));
    }
    found
}

#[test]
fn promtool_accepts_the_rules_and_their_tests_pass() -> Result<()> {
    promtool(&rules(&[])?, TESTS)
}

#[test]
fn each_enabled_component_without_a_pod_fires_one_alert() -> Result<()> {
    let with_cloud = [
        "cloudControllerManager.enabled=true",
        r#"cloudControllerManager.image={"repository": "example.com/cloud", "tag": "v1.36.0"}"#,
        r#"cloudControllerManager.command="/bin/cloud-controller-manager""#,
        r#"cloudControllerManager.extraArgs=["--cloud-provider=example"]"#,
    ];
    let without_konnectivity = ["konnectivity.enabled=false"];

    for (settings, components) in [(&with_cloud[..], 9), (&without_konnectivity[..], 7)] {
        let rendered = render(settings)?;
        assert_eq!(workloads(&rendered).len(), components);

        let test = |missing: Option<&str>, expected: Value| {
            let firing = r#"count(ALERTS{alertstate="firing"})"#;
            json!({
                "name": missing.unwrap_or("healthy"),
                "interval": "1m",
                "input_series": series_without(&rendered, missing),
                "promql_expr_test": [{"eval_time": "16m", "expr": firing, "exp_samples": expected}],
            })
        };
        let mut tests = vec![test(None, json!([]))];
        for (container, _) in workloads(&rendered) {
            tests.push(test(Some(container), json!([{"value": 1}])));
        }

        let file = json!({"rule_files": ["rules.json"], "evaluation_interval": "1m", "tests": tests});
        promtool(&rendered.object("PrometheusRule", "demo")?["spec"], &file.to_string())?;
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
