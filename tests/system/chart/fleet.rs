//! The example for many control planes rejects mistakes in its files, and merges values as Helm does.

use anyhow::Result;
use serde_json::{Value, json};
use test_harness::chart::{ChartCopies, Rendered};

const FLEET: &str = "charts/examples/fleet";

/// Renders a copy of the example in which `file` has this text.
fn render_with(file: &str, text: &str, tool: &str) -> Result<Rendered> {
    let copies = ChartCopies::new()?;
    let copy = copies.with_version(FLEET, "0.1.0")?;
    std::fs::write(copy.join(file), text)?;
    Rendered::of(&copy.to_string_lossy(), &[], &[&format!(r#"tool="{tool}""#)])
}

#[test]
fn a_mistake_in_a_file_fails_the_rendering() {
    for (file, text, expected) in [
        ("tenants/copy.yaml", "{name: acme, wave: 1}", "repeats the name acme"),
        ("tenants/acme.yaml", "{name: acme, wave: 1, value: {paused: true}}", "must have only the keys"),
        ("tenants/acme.yaml", "{name: acme", "must have only the keys"),
        ("tenants/acme.yaml", "{name: acme, wave: last}", "a wave of 1 or more"),
        ("tenants/acme.yaml", "", "needs a name"),
        ("tenants/new.yml", "{name: 007, wave: 1}", "starts with a letter"),
        ("tenants/new.yaml", "{name: new, wave: 1, values: {etcd: {version: ''}}}", "values.etcd.version"),
        (
            "tenants/new.yaml",
            "{name: new, wave: 1, values: {keepStateOnUninstall: false}}",
            "deletes no data",
        ),
        (
            "tenants/new.yaml",
            "{name: new, wave: 1, values: {waitJob: {enabled: false}}}",
            "The tenant new cannot turn off the wait Job",
        ),
        ("values.yaml", "", "Set values.kubernetesVersion"),
    ] {
        let error = render_with(file, text, "flux").err().map(|it| it.to_string()).unwrap_or_default();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_tenant_overrides_shared_values_also_with_empty_ones() -> Result<()> {
    let own = json!({"lowPower": false, "clusterName": "", "acceptedChanges": [], "etcd": {"replicas": 0}});
    let common = json!({
        "kubernetesVersion": "1.37.2", "lowPower": true, "clusterName": "a", "acceptedChanges": ["a"],
        "etcd": {"replicas": 3, "quota": 8_589_934_592_u64},
    });
    let copies = ChartCopies::new()?;
    let copy = copies.with_version(FLEET, "0.1.0")?;
    std::fs::write(
        copy.join("tenants/acme.yaml"),
        json!({"name": "acme", "wave": 2, "values": own}).to_string(),
    )?;
    let settings = [r#"tool="argo-cd""#, &format!("values={common}")];
    let rendered = Rendered::of(&copy.to_string_lossy(), &[], &settings)?;

    let values = |name: &str| -> Result<Value> {
        let text = rendered.object("Application", name)?["spec"]["source"]["helm"]["values"].as_str();
        Ok(serde_saphyr::from_str(text.unwrap_or_default())?)
    };
    let acme = values("tenant-acme")?;
    for key in ["lowPower", "clusterName", "acceptedChanges"] {
        assert_eq!(acme[key], own[key], "{key}");
        assert_eq!(values("tenant-globex")?[key], common[key], "{key}");
    }
    assert_eq!(acme["etcd"]["replicas"], 0);
    assert_eq!(acme["etcd"]["quota"], common["etcd"]["quota"]);
    Ok(())
}

#[test]
fn a_release_of_flux_depends_on_all_tenants_of_the_previous_wave() -> Result<()> {
    for (wave, of_globex, of_new) in [
        (2, &["tenant-acme", "tenant-new"][..], &["tenant-staging"][..]),
        (10, &["tenant-acme"], &["tenant-globex"]),
        (1, &["tenant-acme"], &[]),
    ] {
        let rendered = render_with("tenants/new.yaml", &format!("{{name: new, wave: {wave}}}"), "flux")?;
        for (name, expected) in [("tenant-globex", of_globex), ("tenant-new", of_new)] {
            let dependencies = rendered.object("HelmRelease", name)?["spec"]["dependsOn"].as_array();
            let found: Vec<_> =
                dependencies.into_iter().flatten().filter_map(|it| it["name"].as_str()).collect();
            assert_eq!(found, expected, "{name}, with a new tenant in wave {wave}");
        }
    }
    Ok(())
}
