//! The chart's schema and validation agree with the binaries, and the upgrade scenario covers every
//! mutable value.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use base_names::{Component, ReleaseObjects};
use chart_tests::{Rendered, check_arguments, container, read_chart_file, strings};
use pki_certificates::Profile;
use serde_json::{Map, Value, json};

use crate::CHART;

const EVERY_MUTABLE_VALUE: &str = "tests/scenarios/every-mutable-value.yaml";

/// Values that the scenario does not change, with the reason. `admission.rs` applies the scenario.
const UNCHANGED: &[(&str, &str)] = &[
    ("platformAssignedIDs", "another user ID cannot read etcd's volumes"),
    ("nameOverride", "another name is another control plane"),
    ("network.serviceSubnets", "cannot be changed"),
    ("etcd.storage.size", "claims cannot be changed"),
    ("etcd.storage.className", "claims cannot be changed"),
    ("etcd.storage.emptyDir", "claims cannot be changed"),
    ("restore.url", "applies only to a new release"),
    ("restore.identitySecret", "applies only to a new release"),
    ("restore.time", "applies only to a new release"),
    ("restore.revision", "applies only to a new release"),
    ("restore.cluster", "applies only to a new release"),
    ("restore.ignoreTimeline", "applies only to a new release"),
    ("restore.credentialsSecret", "applies only to a new release"),
    ("restore.serviceAccountAnnotations", "applies only to a new release"),
    ("restore.caBundle", "applies only to a new release"),
    ("restore.extraEnv", "applies only to a new release"),
    ("import.secretName", "applies only to a new release"),
    ("import.acceptedChanges", "applies only to a new release"),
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
    ("podMonitor.metricRelabelings", "the test cluster has no PodMonitors"),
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
    for (path, default) in defaults {
        let is_empty = [json!([]), json!({})].contains(&default);
        match Rendered::of(CHART, &[], &[&format!("{path}=null")]) {
            Ok(rendered) if is_empty => assert!(rendered.objects().eq(defaults_rendered.objects()), "{path}"),
            Ok(_) => {}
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
    assert_eq!(strings(&lifetimes["propertyNames"]["enum"]), Profile::ALL.map(Profile::name));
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
    check_component(&with_lifetimes(0)?, Component::CertificateAuthority)?;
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

fn check_component(rendered: &Rendered, component: Component) -> Result<()> {
    let pod = rendered.pod(&ReleaseObjects::of("demo").component(component))?;
    let arguments = strings(&container(pod, component.name())?["args"]);
    check_arguments(component.supervisor(), &arguments)
}

/// Uses values at the limits of the schema and the validation.
#[test]
fn binaries_accept_boundary_values() -> Result<()> {
    let label = "l".repeat(63);
    let long = format!(r#""{label}.{label}.{label}.example.com""#);
    let names =
        format!(r#"apiServer.externalAddresses=["API.example.com:65535", {long}, "localhost", "1a"]"#);
    let addresses = r#"apiServer.externalAddresses=["[2001:db8::1]:1", "192.0.2.1", "127.0.0.1", "[::1]"]"#;
    for external in [names.as_str(), addresses, "apiServer.externalAddresses=[]"] {
        let settings = [
            external,
            &format!(r#"apiServer.certSANs=[{long}, "192.0.2.1", "2001:db8::1", "a-b"]"#),
            r#"network.dnsDomain="a-1.b2""#,
            r#"logging.level="info,supervisor_lifecycle=debug,kube_client::client=off""#,
            r#"certificateAuthority.lifetimes={"etcd-server": "1h30m"}"#,
            r#"certificateAuthority.rotation={"serviceAccountKeyNotice": "999999d", "serviceAccountKeyOverlap": "999999d", "certificateAuthorityOverlap": "0s"}"#,
        ];
        let rendered = Rendered::of(CHART, &[], &settings)?;
        for component in [Component::CertificateAuthority, Component::ClusterBootstrap] {
            check_component(&rendered, component).with_context(|| external.to_owned())?;
        }
    }
    Ok(())
}
