//! The presets follow the rules of `docs/how-to/size-the-control-plane.md`.

use anyhow::{Context, Result};
use serde_json::{Value, json};
use test_harness::chart::{Rendered, container, read_chart_file};

use crate::chart::CHART;

const GUIDE: &str = include_str!("../../../docs/how-to/size-the-control-plane.md");
const BENCHMARK: &str = include_str!("../../../docs/benchmarks/large-tenant.md");

fn mebibytes(quantity: &Value) -> Result<u64> {
    let text = quantity.as_str().context("no quantity")?;
    Ok(match text.strip_suffix("Gi") {
        Some(number) => number.parse::<u64>()? << 10,
        None => text.trim_end_matches("Mi").parse()?,
    })
}

#[test]
fn memory_limits_follow_from_the_quota() -> Result<()> {
    for (preset, file_with_quota) in [
        ("values-small.yaml", "values-small.yaml"),
        ("values-ha.yaml", "values.yaml"),
        ("values-large.yaml", "values-large.yaml"),
    ] {
        let rendered = Rendered::of(CHART, &[preset], &[])?;
        let quota = mebibytes(&read_chart_file(CHART, file_with_quota)?["etcd"]["quota"])?;
        for (name, factor) in
            [("etcd", 4), ("kube-apiserver", 6), ("kube-controller-manager", 2), ("kube-scheduler", 1)]
        {
            let resources = &container(rendered.pod(&format!("demo-{name}"))?, name)?["resources"];
            let (request, limit) = (&resources["requests"]["memory"], &resources["limits"]["memory"]);
            let minimum = if name == "kube-apiserver" { 2048 } else { 0 };
            assert_eq!(mebibytes(limit)?, (factor * quota).max(minimum), "{preset}: {name}");
            let cell = format!("| {request}, {limit} |").replace('"', "");
            assert!(GUIDE.contains(&cell), "{preset}: the guide lacks {cell} for {name}");
        }
    }
    Ok(())
}

#[test]
fn the_defaults_request_at_most_3_gib_and_cover_the_large_tenant() -> Result<()> {
    let rendered = Rendered::of(CHART, &[], &[])?;
    let mut requested = 0;
    for workload in rendered.kind("Deployment").chain(rendered.kind("StatefulSet")) {
        let spec = &workload["spec"];
        let request = &spec["template"]["spec"]["containers"][0]["resources"]["requests"]["memory"];
        requested += spec["replicas"].as_u64().context("no replicas")? * mebibytes(request)?;
    }
    let row = BENCHMARK.lines().find(|line| line.starts_with("| Memory in the steady state"));
    // The last column with a size is that of Pilothouse.
    let cell = row.and_then(|row| row.rsplit('|').find_map(|cell| cell.split_once(" MiB")));
    let used: u64 = cell.context("the benchmark reports no memory")?.0.trim().parse()?;
    assert!((used..=3072).contains(&requested), "requests {requested} MiB, and uses {used} MiB");
    Ok(())
}

#[test]
fn the_init_container_requests_little_and_keeps_the_qos_class() -> Result<()> {
    let small = json!({"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"memory": "128Mi"}});
    let guaranteed =
        json!({"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"cpu": "1", "memory": "1Gi"}});
    for (given, expected) in [
        (json!({"requests": {"memory": "2Gi"}}), small),
        (guaranteed.clone(), guaranteed),
        (json!({"requests": {"cpu": "", "memory": ""}, "limits": {"memory": ""}}), json!({})),
    ] {
        let rendered = Rendered::of(CHART, &[], &[&format!("apiServer.resources={given}")])?;
        assert_eq!(container(rendered.pod("demo-kube-apiserver")?, "install")?["resources"], expected);
    }
    Ok(())
}
