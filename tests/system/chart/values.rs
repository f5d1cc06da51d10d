//! The chart's schema and validation agree with the binaries, and the upgrade scenario covers every
//! mutable value.

use std::collections::BTreeSet;

use anyhow::Result;
use pki_certificates::Profile;
use serde_json::{Map, Value, json};
use supervisor_runtime::config::Document;
use test_harness::chart::{Process, Rendered, read_chart_file};

use crate::chart::{CHART, EVERY_MUTABLE_VALUE};

/// Values that the scenario does not change, with the reason. `admission.rs` applies the scenario.
const UNCHANGED: &[(&str, &str)] = &[
    ("clusterAPI.enabled", "needs a CRD, and excludes hibernation"),
    ("platformAssignedIDs", "another user ID cannot read etcd's volumes"),
    ("nameOverride", "another name is another control plane"),
    ("network.serviceSubnets", "cannot be changed"),
    ("apiServer.autoscaled", "excludes hibernation"),
    ("paused", "would hide the changes of the replica counts"),
    ("etcd.storage.size", "a control plane without data rejects it"),
    ("etcd.storage.className", "a control plane without data rejects it"),
    ("etcd.external.endpoints", "a release cannot switch to an external etcd"),
    ("etcd.external.prefix", "a release cannot switch to an external etcd"),
    ("etcd.external.secretName", "a release cannot switch to an external etcd"),
    ("restore.url", "applies only to a new release"),
    ("restore.identitySecret", "applies only to a new release"),
    ("restore.time", "applies only to a new release"),
    ("restore.revision", "applies only to a new release"),
    ("restore.cluster", "applies only to a new release"),
    ("restore.credentialsSecret", "applies only to a new release"),
    ("restore.serviceAccountAnnotations", "applies only to a new release"),
    ("restore.caBundle", "applies only to a new release"),
    ("restore.extraEnv", "applies only to a new release"),
    ("import.secretName", "applies only to a new release"),
    ("import.awaitSnapshot", "applies only to a new release"),
    ("pods.runtimeClassName", "the test cluster has no runtime class"),
    ("networkPolicies.enabled", "would disable the other policy values; see scenarios/bare.yaml"),
    ("konnectivity.enabled", "would disable the other konnectivity values; see scenarios/bare.yaml"),
    ("apiServer.ingress.annotations.nginx.ingress.kubernetes.io/ssl-passthrough", "must stay true"),
    ("apiServer.tlsRoute.enabled", "the test cluster has no Gateway API"),
    ("apiServer.tlsRoute.parentRefs", "the test cluster has no Gateway API"),
    ("apiServer.tlsRoute.labels", "the test cluster has no Gateway API"),
    ("apiServer.tlsRoute.annotations", "the test cluster has no Gateway API"),
    ("podMonitor.enabled", "the test cluster has no PodMonitors"),
    ("podMonitor.labels", "the test cluster has no PodMonitors"),
    ("podMonitor.interval", "the test cluster has no PodMonitors"),
    ("podMonitor.allBuckets", "the test cluster has no PodMonitors"),
    ("podMonitor.metricRelabelings", "the test cluster has no PodMonitors"),
    ("podMonitor.sampleLimit", "the test cluster has no PodMonitors"),
    ("prometheusRule.enabled", "the test cluster has no PrometheusRules"),
    ("prometheusRule.labels", "the test cluster has no PrometheusRules"),
    ("prometheusRule.alertLabels", "the test cluster has no PrometheusRules"),
    ("prometheusRule.disabledAlerts", "the test cluster has no PrometheusRules"),
    ("prometheusRule.runbookUrl", "the test cluster has no PrometheusRules"),
];

/// Collects the paths and defaults of all values. An empty map counts as one value.
fn leaves(path: &str, value: &Value, into: &mut Vec<(String, Value)>) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (key, value) in fields {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                leaves(&path, value, into);
            }
        }
        _ => into.push((path.to_owned(), value.clone())),
    }
}

#[test]
fn upgrade_scenario_changes_every_mutable_value() -> Result<()> {
    let mut defaults = Vec::new();
    leaves("", &read_chart_file(CHART, "values.yaml")?, &mut defaults);
    let scenario = read_chart_file(CHART, EVERY_MUTABLE_VALUE)?;
    let is_changed = |path: &str, default: &Value| {
        let value = path.split('.').try_fold(&scenario, |value, key| value.get(key));
        value.is_some_and(|value| value != default)
    };
    let unchanged: BTreeSet<&str> = defaults
        .iter()
        .filter(|(path, default)| !is_changed(path, default))
        .map(|(path, _)| path.as_str())
        .collect();
    assert_eq!(unchanged, UNCHANGED.iter().map(|(path, _reason)| *path).collect());
    Ok(())
}

/// Values that `Config` has, but that the chart applies itself or passes in another form.
#[rustfmt::skip]
const TRANSLATED: &[&str] = &[
    "kubernetesVersion", "allowUntestedKubernetes", ".replicas", ".extraArgs", ".image.repository",
    "apiServer.audit", "apiServer.jwtAuthenticators", "apiServer.externalAddresses", "backup.caBundle",
    "backup.credentialsSecret", "cloudControllerManager.enabled", "cloudControllerManager.command",
];

#[test]
fn every_mutable_value_reaches_a_process_or_applies_only_to_pods() -> Result<()> {
    let mut scenario: Document = serde_json::from_value(read_chart_file(CHART, EVERY_MUTABLE_VALUE)?)?;
    for key in scenario.pod_only_keys()? {
        scenario.remove(&key);
    }
    let rendered = Rendered::of(CHART, &[EVERY_MUTABLE_VALUE], &[])?;
    let settings = Process::all(&rendered).map(|it| it.settings()).collect::<Result<Vec<_>>>()?;
    let mut lost = Vec::new();
    leaves("", &json!(scenario), &mut lost);
    lost.retain(|(key, value)| !settings.iter().any(|it| it.get(key) == Some(value)));
    lost.retain(|(key, _)| !TRANSLATED.iter().any(|it| key.contains(it)));
    // A section is empty if all its keys apply only to Pods.
    lost.retain(|(_, value)| *value != json!({}));
    assert_eq!(lost, []);
    Ok(())
}

/// Collects the paths and defaults of all lists and maps.
fn lists_and_maps(path: &str, value: &Value, into: &mut Vec<(String, Value)>) {
    for (key, value) in value.as_object().into_iter().flatten() {
        let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
        lists_and_maps(&path, value, into);
        if value.is_object() || value.is_array() {
            into.push((path, value.clone()));
        }
    }
}

/// Helm removes the default of a key that is set to null.
#[test]
fn null_values_are_accepted_or_rejected_by_name() -> Result<()> {
    let mut defaults = Vec::new();
    lists_and_maps("", &read_chart_file(CHART, "values.yaml")?, &mut defaults);
    let defaults_rendered = Rendered::of(CHART, &[], &[])?;
    let settings = Process::all(&defaults_rendered).map(|it| it.settings()).collect::<Result<Vec<_>>>()?;

    for (path, default) in defaults {
        let is_empty = [json!([]), json!({})].contains(&default);
        match Rendered::of(CHART, &[], &[&format!("{path}=null")]) {
            Ok(rendered) if is_empty => assert!(rendered.objects().eq(defaults_rendered.objects()), "{path}"),
            Ok(rendered) => {
                // A process would give a missing key its default.
                for (before, process) in settings.iter().zip(Process::all(&rendered)) {
                    let is_lost = default.is_array()
                        && before.get(&path).is_some()
                        && process.settings()?.get(&path).is_none();
                    assert!(!is_lost, "{} ignores {path}=null", process.name);
                }
            }
            Err(error) => {
                let (stderr, key) = (format!("{error:#}"), path.rsplit('.').next().unwrap_or_default());
                assert!(
                    !is_empty && stderr.contains(&format!("missing property '{key}'")),
                    "{path}: {stderr}"
                );
            }
        }
    }
    Ok(())
}

#[test]
fn schema_lists_exactly_the_certificate_profiles() -> Result<()> {
    let schema = read_chart_file(CHART, "values.schema.json")?;
    let lifetimes = &schema["properties"]["certificateAuthority"]["properties"]["lifetimes"];
    let names = lifetimes["properties"].as_object().into_iter().flat_map(Map::keys).map(String::as_str);
    assert_eq!(names.collect::<BTreeSet<_>>(), Profile::ALL.map(Profile::name).into());
    Ok(())
}

/// Renders the chart with every profile's minimum lifetime, reduced by `less` seconds.
fn with_lifetimes(less: u64) -> Result<Rendered> {
    let lifetime = |profile: Profile| {
        let seconds = profile.row().minimum_lifetime.as_secs().saturating_sub(less);
        (profile.name().to_owned(), json!(format!("{seconds}s")))
    };
    let lifetimes: Map<String, Value> = Profile::ALL.into_iter().map(lifetime).collect();
    Rendered::of(CHART, &[], &[&format!("certificateAuthority.lifetimes={}", Value::from(lifetimes))])
}

#[test]
fn minimum_lifetimes_match_the_profile_table() -> Result<()> {
    Process::named(&with_lifetimes(0)?, "certificate-authority")?.check(&[])?;
    let error = format!("{:#}", with_lifetimes(1).unwrap_err());
    for profile in Profile::ALL {
        let minimum = match profile.row().minimum_lifetime.as_secs() {
            seconds if seconds % 60 == 0 => format!("{}m", seconds / 60),
            seconds => format!("{seconds}s"),
        };
        let sentence = format!("Set certificateAuthority.lifetimes.{profile} to at least {minimum}.");
        assert!(error.contains(&sentence), "no {sentence:?} in {error}");
    }
    Ok(())
}

/// The policy is a Pod annotation, and an object's annotations are limited to 256 KiB.
#[test]
fn oversized_audit_policy_is_rejected() -> Result<()> {
    let with_names = |length: usize| {
        let name = "n".repeat(length);
        // Two rules, because Linux limits a single argument to 128 KiB.
        let rule =
            |index: u8| format!(r#"apiServer.audit.rules[{index}]={{"level":"None","users":["{name}"]}}"#);
        Rendered::of(CHART, &[], &["apiServer.audit.enabled=true", &rule(0), &rule(1)])
    };
    with_names(120_000)?;
    let error = format!("{:#}", with_names(125_000).unwrap_err());
    assert!(error.contains("audit.rules is too large for a Pod annotation (250061 bytes"), "{error}");
    Ok(())
}

/// Fails when a default version changes, until the starter file has it too.
#[test]
fn the_unedited_starter_file_installs_the_defaults() -> Result<()> {
    let starter = Rendered::of(CHART, &["values-starter.yaml"], &[])?;
    // The starter file names the versions.
    // It is quoted once more in the copy of etcd's StatefulSet.
    let flags = [r#","--set-json=versionIsDefault=true""#, r#",\"--set-json=versionIsDefault=true\""#];
    let pinned = |object: &Value| object.to_string().replace(flags[0], "").replace(flags[1], "");
    let is_default =
        starter.objects().map(Value::to_string).eq(Rendered::of(CHART, &[], &[])?.objects().map(pinned));
    assert!(is_default, "update the versions in values-starter.yaml");
    Ok(())
}
