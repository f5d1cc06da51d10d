//! Properties of all objects and Pods for any values, and fields that an upgrade must not change.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use test_harness::chart::{ChartCopies, Rendered, containers, strings};

use crate::chart::{CHART, EVERYTHING, EXAMPLE, NAMED};

const CLOUD: &str =
    r#"cloudControllerManager={"enabled":true,"image":{"repository":"c","tag":"1"},"command":"/c"}"#;
const BACKUP: &str = r#"backup={"url":"s3://before","recipients":["age178zfmv03u6pqk6yyhfg4em96uznve7t678lwhvqlp9fnk2qtxu8sgwem9d"]}"#;

fn charts() -> Result<[(&'static str, Rendered); 4]> {
    Ok([
        ("defaults", Rendered::of(CHART, &[], &[])?),
        ("small", Rendered::of(CHART, &["values-small.yaml"], &[])?),
        ("everything", Rendered::of(CHART, &[EVERYTHING], &[NAMED])?),
        ("example", Rendered::of(EXAMPLE, &[], &[])?),
    ])
}

/// Checks the `restricted` Pod Security Standard and some stricter rules.
#[test]
fn every_pod_is_restricted() -> Result<()> {
    for (scenario, rendered) in charts()? {
        for (name, pod) in rendered.pods() {
            let place = format!("{scenario}: {name}");
            let spec = &pod["spec"];

            assert_eq!(spec["securityContext"]["runAsNonRoot"], true, "{place}");
            assert!(spec["securityContext"]["runAsUser"].as_u64() >= Some(10_000), "{place}");
            assert_eq!(
                spec["securityContext"]["seccompProfile"],
                json!({ "type": "RuntimeDefault" }),
                "{place}"
            );
            assert_eq!(spec["automountServiceAccountToken"], false, "{place}");
            assert_eq!(spec["enableServiceLinks"], false, "{place}");
            for host in ["hostNetwork", "hostPID", "hostIPC"] {
                assert!(spec[host].is_null(), "{place}: {host}");
            }

            // The user is responsible for sidecars.
            for container in containers(pod).filter(|container| container["name"] != "sidecar") {
                let context = &container["securityContext"];
                assert_eq!(context["allowPrivilegeEscalation"], false, "{place}: {}", container["name"]);
                assert_eq!(context["readOnlyRootFilesystem"], true, "{place}: {}", container["name"]);
                // The upstream kube-apiserver binary cannot be executed without its file
                // capability.
                let capabilities = if container["name"] == "kube-apiserver" {
                    json!({ "drop": ["ALL"], "add": ["NET_BIND_SERVICE"] })
                } else {
                    json!({ "drop": ["ALL"] })
                };
                assert_eq!(context["capabilities"], capabilities, "{place}: {}", container["name"]);
                assert!(context["privileged"].is_null() && context["runAsUser"].is_null(), "{place}");
            }

            for volume in spec["volumes"].as_array().into_iter().flatten() {
                let limit = &volume["emptyDir"]["sizeLimit"];
                assert!(volume["emptyDir"].is_null() || limit.is_string(), "{place}: {volume} has no limit");
            }
        }
    }
    Ok(())
}

/// Kata Containers does not support `subPath`. The examples have no value for a runtime class.
#[test]
fn no_pod_needs_a_sub_path_under_a_runtime_class() -> Result<()> {
    let class = r#"pods.runtimeClassName="kata""#;
    for rendered in [
        Rendered::of(CHART, &[EVERYTHING], &[NAMED, class])?,
        Rendered::of(CHART, &["tests/scenarios/restore.yaml"], &["etcd.replicas=1", class])?,
        Rendered::of(EXAMPLE, &[], &[])?,
        Rendered::of("charts/examples/standalone-etcd", &[], &[])?,
    ] {
        for object in rendered.objects() {
            let text = object.to_string();
            assert!(!text.contains(r#""subPath"#), "{} {}", object["kind"], object["metadata"]["name"]);
        }
    }
    Ok(())
}

/// Checks the Secret volumes and tokens of all containers, including those of Jobs.
#[test]
fn a_container_mounts_only_the_secrets_that_it_uses() -> Result<()> {
    let stores = [BACKUP, r#"backup.credentialsSecret="second""#, "etcd.replicas=1"];
    let restoring = Rendered::of(CHART, &["tests/scenarios/restore.yaml"], &stores)?;
    assert!(restoring.objects().any(|it| it["kind"] == "Job"));
    let external = r#"etcd.external={"endpoints":["https://etcd.example:2379"],"secretName":"etcd-client"}"#;

    for rendered in [
        restoring,
        Rendered::of(CHART, &[EVERYTHING], &[NAMED])?,
        Rendered::of(CHART, &[], &[external, r#"manifests=[{"secret":"manifests"}]"#])?,
        Rendered::of(CHART, &[], &["paused=true"])?,
    ] {
        let jobs =
            rendered.objects().filter(|it| it["kind"] == "Job").map(|it| ("job", &it["spec"]["template"]));
        for (name, pod) in rendered.pods().chain(jobs) {
            for volume in pod["spec"]["volumes"].as_array().into_iter().flatten() {
                let token = volume["name"].as_str().filter(|_| volume["projected"].is_object());
                let Some(secret) = volume["secret"]["secretName"].as_str().or(token) else { continue };

                let mounts = |it: &&Value| {
                    it["volumeMounts"].as_array().into_iter().flatten().any(|it| it["name"] == volume["name"])
                };
                let users: Vec<_> =
                    containers(pod).filter(mounts).filter_map(|it| it["name"].as_str()).collect();

                assert!(token.is_some() || !users.is_empty(), "{name} does not mount {secret}");
                for user in users {
                    assert!(used_secrets(name, user).contains(&secret), "{name}: {user} mounts {secret}");
                }
            }
        }
    }
    Ok(())
}

/// Returns the names of the Secrets and token volumes that a container needs.
fn used_secrets(pod: &str, container: &str) -> &'static [&'static str] {
    match (pod, container) {
        (_, "certificate-authority" | "check-conditions" | "wait" | "etcd-storage") => &["management"],
        ("job", _) | (_, "install") => &[],
        ("demo-test", _) => &["demo-kubeconfig"],
        (_, "restore") => &["management", "restore-identity", "store", "second"],
        (_, "etcd-backup") => &["management", "caller", "second"],
        (_, "kube-apiserver") => &["management", "caller", "etcd-client"],
        (_, "cluster-bootstrap") => &["management", "caller", "manifests"],
        (_, "cloud-controller-manager") => &["management", "caller", "cloud"],
        _ => &["management", "caller"],
    }
}

#[test]
fn no_volume_keeps_cluster_autoscaler_from_removing_a_node() -> Result<()> {
    for chart in [CHART, EXAMPLE, "charts/examples/standalone-etcd"] {
        let rendered = Rendered::of(chart, &[], &[])?;
        for (name, pod) in rendered.pods().filter(|(name, _)| !name.ends_with("-test")) {
            let listed = &pod["metadata"]["annotations"]["cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"];
            for volume in pod["spec"]["volumes"].as_array().into_iter().flatten() {
                let is_on_disk = volume["emptyDir"].is_object() && volume["emptyDir"]["medium"] != "Memory";
                assert_eq!(is_on_disk, volume["name"] == *listed, "{chart}: {name}: {volume}");
            }
        }
    }
    Ok(())
}

#[test]
fn autoscaled_api_servers_differ_from_two_only_in_the_count() -> Result<()> {
    let with = |replicas: &str| {
        Rendered::of(CHART, &["values-small.yaml"], &[replicas, "podDisruptionBudgets=true"])
    };
    let (two, autoscaled) = (with("apiServer.replicas=2")?, with("apiServer.autoscaled=true")?);
    for (mut expected, found) in two.objects().cloned().zip(autoscaled.objects()) {
        if expected["kind"] == "Deployment" && expected["metadata"]["name"] == "demo-kube-apiserver" {
            expected["spec"].as_object_mut().context("no spec")?.remove("replicas");
        }
        assert_eq!(*found, expected);
    }
    Ok(())
}

#[test]
fn no_secrets_are_mounted_unless_the_user_adds_them() -> Result<()> {
    for (scenario, rendered) in charts()? {
        for (name, pod) in rendered.pods().filter(|(name, _)| !name.ends_with("-test")) {
            for volume in pod["spec"]["volumes"].as_array().into_iter().flatten() {
                assert!(
                    volume["secret"].is_null() || volume["name"] == "cloud",
                    "{scenario}: {name}: {volume}"
                );
            }
            for container in containers(pod) {
                assert!(!container["env"].to_string().contains("secretKeyRef"), "{scenario}: {name}");
            }
        }
    }
    Ok(())
}

#[test]
fn probes_have_no_fixed_delays() -> Result<()> {
    for (scenario, rendered) in charts()? {
        for (name, pod) in rendered.pods().filter(|(name, _)| !name.ends_with("-test")) {
            let main = &pod["spec"]["containers"][0];
            assert!(main["startupProbe"].is_null(), "{scenario}: {name}");
            for probe in ["livenessProbe", "readinessProbe"] {
                assert!(main[probe]["initialDelaySeconds"].is_null(), "{scenario}: {name}");
                assert_eq!(main[probe]["httpGet"]["port"], "health", "{scenario}: {name}");
            }

            let unrouted = [
                "-controller-manager",
                "-scheduler",
                "-cluster-bootstrap",
                "-certificate-authority",
                "-konnectivity",
            ];
            let default = if unrouted.iter().any(|suffix| name.ends_with(suffix)) { 3 } else { 1 };
            let period = if scenario == "small" && !name.ends_with("-kube-apiserver") { 5 } else { default };
            assert_eq!(main["readinessProbe"]["periodSeconds"], period, "{scenario}: {name}");

            let grace = &main["livenessProbe"]["terminationGracePeriodSeconds"];
            assert_eq!(grace, 15, "{scenario}: {name}");
            let limit = &main["resources"]["limits"]["memory"];
            assert!(limit.is_string(), "{scenario}: {name} has no memory limit");
        }
    }
    Ok(())
}

/// `RestartContainer` would also apply to a change of the request.
#[test]
fn a_resize_restarts_no_container() -> Result<()> {
    for (scenario, rendered) in charts()? {
        for (name, pod) in rendered.pods() {
            assert!(pod["spec"]["containers"][0]["resizePolicy"].is_null(), "{scenario}: {name}");
        }
    }
    Ok(())
}

#[test]
fn every_object_has_the_recommended_labels() -> Result<()> {
    for (scenario, rendered) in charts()?.into_iter().filter(|(scenario, _)| *scenario != "example") {
        for object in rendered.objects() {
            let labels = &object["metadata"]["labels"];
            for label in ["name", "instance", "component", "version", "part-of", "managed-by"] {
                let value = &labels[format!("app.kubernetes.io/{label}")];
                assert!(
                    value.is_string(),
                    "{scenario}: {} {} has no {label}",
                    object["kind"],
                    object["metadata"]["name"]
                );
            }
            assert!(labels["helm.sh/chart"].is_string(), "{scenario}: {}", object["metadata"]["name"]);
            assert_eq!(
                object["metadata"]["namespace"], "tenants",
                "{scenario}: {}",
                object["metadata"]["name"]
            );
        }
    }
    Ok(())
}

/// Returns the fields that the API server does not allow to change.
fn immutable(rendered: &Rendered) -> Vec<(String, Value)> {
    let mut fields = Vec::new();
    for object in rendered.objects() {
        let name = format!("{} {}", object["kind"], object["metadata"]["name"]);
        match object["kind"].as_str() {
            Some("Deployment") => fields.push((name, object["spec"]["selector"].clone())),
            Some("StatefulSet") => {
                let mut spec = object["spec"].clone();
                let changeable = [
                    "replicas",
                    "template",
                    "updateStrategy",
                    "revisionHistoryLimit",
                    "persistentVolumeClaimRetentionPolicy",
                ];
                if let Some(spec) = spec.as_object_mut() {
                    spec.retain(|field, _| !changeable.contains(&field.as_str()));
                }
                fields.push((name, spec));
            }
            Some("Service") => fields.push((name, object["spec"]["clusterIP"].clone())),
            Some("RoleBinding") => fields.push((name, object["roleRef"].clone())),
            _ => {}
        }
    }

    fields.sort_by(|left, right| left.0.cmp(&right.0));
    fields
}

#[test]
fn upgrade_changes_no_immutable_field() -> Result<()> {
    // The optional objects exist before the upgrade too, so that every object is compared.
    let optional = [
        CLOUD,
        BACKUP,
        r#"hibernation.after="1h""#,
        "waitJob.enabled=true",
        "apiServer.ingress.enabled=true",
        r#"apiServer.externalAddresses=["api.example.com"]"#,
        r#"konnectivity.externalAddress="tunnel.example.com""#,
        r#"addons.apiServerProxy.externalAddress="pods.example.com""#,
    ];
    let before = Rendered::of(CHART, &[], &optional)?;
    let after = ChartCopies::new()?.render_with_version(
        CHART,
        "9.9.9",
        &["tests/scenarios/every-mutable-value.yaml"],
        &[],
    )?;
    assert_eq!(immutable(&before), immutable(&after));
    let pod = |rendered: &Rendered| Ok::<_, anyhow::Error>(rendered.pod("demo-kube-scheduler")?.to_string());
    assert_ne!(pod(&before)?, pod(&after)?, "the versions differ");
    Ok(())
}

#[test]
fn common_labels_reach_all_objects_and_pods_but_no_immutable_field() -> Result<()> {
    let with = |labels: &str| Rendered::of(CHART, &[EVERYTHING], &["etcd.replicas=1", labels]);
    let (plain, labeled) =
        (with("commonLabels={}")?, with(r#"commonLabels={"cost-center":"42","team":"a"}"#)?);
    for mut object in labeled.objects().cloned() {
        for pointer in ["/metadata", "/spec/template/metadata"] {
            if let Some(metadata) = object.pointer_mut(pointer).map(Value::take) {
                assert_eq!(metadata["labels"]["cost-center"], "42", "{metadata}");
            }
        }
        // This is a copy of the StatefulSet.
        object.pointer_mut("/data/statefulset.json").map(Value::take);
        assert!(!object.to_string().contains("cost-center"), "{object}");
    }
    for (name, pod) in labeled.pods() {
        assert_eq!(pod["metadata"]["labels"]["team"], "harbor", "pods.labels has precedence in {name}");
    }
    let job = |rendered: &Rendered| rendered.kind("Job").next().map(|it| it["metadata"]["name"].clone());
    assert_ne!(job(&plain), job(&labeled), "the template of a Job is immutable");
    Ok(())
}

#[test]
fn works_as_a_dependency_with_a_condition_and_globals() -> Result<()> {
    let copies = ChartCopies::new()?;
    let chart = "hosted-control-plane";
    let on = copies
        .render_in_parent(CHART, &json!({"global": {"any": {"thing": 1}}, chart: {"enabled": true}}))?;
    let alone = Rendered::of(CHART, &[], &[])?;
    assert_eq!(on.objects().count(), alone.objects().count());
    let off = copies.render_in_parent(CHART, &json!({chart: {"enabled": false}}))?;
    assert_eq!(off.objects().count(), 0);
    let unknown = copies.render_in_parent(CHART, &json!({chart: {"bogus": 1}}));
    assert!(format!("{:#}", unknown.unwrap_err()).contains("bogus"));
    Ok(())
}

#[test]
fn high_availability_keeps_replicas_on_different_nodes() -> Result<()> {
    let rendered = Rendered::of(CHART, &["values-ha.yaml"], &[CLOUD])?;
    let workloads = rendered.kind("Deployment").chain(rendered.kind("StatefulSet"));
    let several: Vec<_> =
        workloads.filter(|workload| workload["spec"]["replicas"].as_u64() > Some(1)).collect();
    assert_eq!(several.len(), 7);
    for workload in several {
        let name = &workload["metadata"]["name"];
        let spread = &workload["spec"]["template"]["spec"]["topologySpreadConstraints"];
        let over_nodes = spread.as_array().into_iter().flatten().find(|constraint| {
            constraint["topologyKey"] == "kubernetes.io/hostname" && constraint["maxSkew"] == 1
        });
        let over_nodes = over_nodes.with_context(|| format!("{name} is not spread over nodes"))?;
        assert_eq!(over_nodes["whenUnsatisfiable"], "DoNotSchedule", "{name}");
        // Drained and failed nodes are not counted, and each revision is spread separately.
        assert_eq!(over_nodes["nodeTaintsPolicy"], "Honor", "{name}");
        let revision =
            if workload["kind"] == "StatefulSet" { json!(null) } else { json!(["pod-template-hash"]) };
        assert_eq!(over_nodes["matchLabelKeys"], revision, "{name}");
        let nodes = if workload["kind"] == "StatefulSet" { 3 } else { 2 };
        assert_eq!(over_nodes["minDomains"], nodes, "{name}");
    }
    Ok(())
}

/// Self-healing would reset a rendered record or key, and pruning would delete it.
#[test]
fn objects_that_processes_create_are_not_rendered() -> Result<()> {
    for (scenario, rendered) in charts()? {
        let rules = rendered.objects().filter_map(|role| role["rules"].as_array()).flatten();
        let creating = rules.filter(|rule| strings(&rule["verbs"]).contains(&"create"));
        // The Job for etcd's volumes creates the StatefulSet as it is rendered.
        let creating = creating.filter(|rule| strings(&rule["resources"]) != ["statefulsets"]);
        let names: Vec<_> = creating.flat_map(|rule| strings(&rule["resourceNames"])).collect();
        assert!(names.contains(&"demo-etcd-record"), "{scenario}: {names:?}");
        for object in rendered.objects() {
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            assert!(!names.contains(&name), "{scenario}: {name}");
        }
    }
    Ok(())
}

/// Install and upgrade hooks can deadlock `--wait`.
#[test]
fn only_tests_are_hooks() -> Result<()> {
    for (scenario, rendered) in charts()? {
        let hooks = rendered
            .objects()
            .filter_map(|object| object["metadata"]["annotations"]["helm.sh/hook"].as_str());
        assert!(hooks.into_iter().all(|hook| hook == "test"), "{scenario}");
    }
    Ok(())
}

#[test]
fn policies_and_budgets_select_the_pods_of_their_component() -> Result<()> {
    let rendered = Rendered::of(CHART, &[EVERYTHING], &[NAMED])?;
    let workloads: BTreeSet<_> =
        rendered.pods().map(|(name, _)| name).filter(|name| !name.ends_with("-test")).collect();
    let pod_of_job = |part: &str| {
        let job = rendered.kind("Job").find(|job| job["metadata"]["name"].to_string().contains(part));
        job.map(|job| &job["spec"]["template"]).with_context(|| format!("no Job {part}"))
    };

    for (kind, path) in [("PodDisruptionBudget", "selector"), ("NetworkPolicy", "podSelector")] {
        let mut covered = BTreeSet::new();
        for object in rendered.kind(kind) {
            let name = object["metadata"]["name"].as_str().context("a name")?;

            // The wait Job has the component of `helm test`, and is no workload.
            let pod = if name.ends_with("-test") {
                pod_of_job("-wait-")?
            } else if name.ends_with("-etcd-storage") {
                pod_of_job("-etcd-storage-")?
            } else {
                covered.insert(name);
                rendered.pod(name)?
            };

            let labels = &pod["metadata"]["labels"];
            let selector = object["spec"][path]["matchLabels"].as_object().context("a selector")?;
            assert!(selector.iter().all(|(label, value)| labels[label] == *value), "{kind} {name}");
            assert_eq!(selector.len(), 3, "{kind} {name}");
        }
        assert_eq!(covered, workloads, "{kind}");
    }
    for policy in rendered.kind("NetworkPolicy") {
        assert!(strings(&policy["spec"]["policyTypes"]).contains(&"Ingress"));
    }
    Ok(())
}

/// Collects the paths of names and labels that are not strings.
fn find_non_strings(place: &str, value: &Value, found: &mut Vec<String>) {
    for (key, value) in value.as_object().into_iter().flatten() {
        let place = format!("{place}.{key}");
        let is_name = ["name", "namespace"].contains(&key.as_str());
        let is_labels = ["labels", "matchLabels", "selector"].contains(&key.as_str());
        let labels = value.as_object().into_iter().flatten().filter(|(_, value)| !value.is_object());
        if is_name && !value.is_string() {
            found.push(place.clone());
        }
        if is_labels {
            found.extend(labels.filter(|(_, v)| !v.is_string()).map(|(label, _)| format!("{place}.{label}")));
        }
        find_non_strings(&place, value, found);
    }
    for value in value.as_array().into_iter().flatten() {
        find_non_strings(place, value, found);
    }
}

/// Unquoted, YAML reads 12345 as a number and true as a boolean.
#[test]
fn numeric_and_boolean_names_stay_strings() -> Result<()> {
    for chart in [CHART, EXAMPLE] {
        let mut found = Vec::new();
        for object in Rendered::named(chart, "true", "12345")?.objects() {
            find_non_strings(
                &format!("{} {}", object["kind"], object["metadata"]["name"]),
                object,
                &mut found,
            );
        }
        assert_eq!(found, Vec::<String>::new(), "{chart}");
    }
    Ok(())
}
