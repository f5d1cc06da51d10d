//! A component's values reach that component's Pods and no others.

use anyhow::{Context, Result};
use base_names::{Component, ReleaseObjects};
use chart_tests::{Rendered, container, strings};
use serde_json::{Value, json};

use crate::CHART;

const DIGEST: &str = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// Sets every Pod-level value of a component to something that contains the component's name.
fn values(component: Component) -> Value {
    let name = component.name();
    let mut values = json!({
        "replicas": 1,
        "image": {"repository": format!("example.com/{name}"), "digest": DIGEST},
        "resources": {"requests": {"cpu": "11m", "memory": "22Mi"}, "limits": {"memory": "777Mi"}},
        "extraEnv": [{"name": "EXTRA", "value": name}],
        "pod": {
            "labels": {"example.com/label": name},
            "annotations": {"example.com/annotation": name},
            "nodeSelector": {"example.com/pool": name},
            "affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": []}},
            "tolerations": [{"key": name, "operator": "Exists"}],
            "priorityClassName": name,
            "runtimeClassName": name,
            "spreadOverZones": "DoNotSchedule",
            "volumes": [{"name": "further", "emptyDir": {}}],
            "volumeMounts": [{"name": "further", "mountPath": "/further"}],
            "initContainers": [{"name": "sidecar", "image": name, "restartPolicy": "Always"}],
        },
    });
    if component.has_child() {
        values["extraArgs"] = json!([format!("--extra={name}")]);
        values["supervisorImage"] =
            json!({"repository": format!("example.com/supervisor-{name}"), "tag": "next"});
    }
    if let (Component::EtcdBackup, Some(fields)) = (component, values.as_object_mut()) {
        fields.remove("replicas");
        fields.insert("url".to_owned(), json!("s3://backups/demo"));
        fields.insert("recipients".to_owned(), json!([format!("age1{}", "q".repeat(58))]));
    }
    if component == Component::CloudControllerManager {
        values["enabled"] = json!(true);
        values["command"] = json!("/cloud");
    }
    values
}

fn with(settings: &[String]) -> Result<Rendered> {
    Rendered::of(CHART, &[], &settings.iter().map(String::as_str).collect::<Vec<_>>())
}

#[test]
fn component_values_reach_its_pods() -> Result<()> {
    let mut settings = vec![r#"images.pullSecrets=["one","two"]"#.to_owned()];
    settings.extend(
        Component::ALL
            .map(|component| format!("{}={}", component.descriptor().values_key, values(component))),
    );
    let rendered = with(&settings)?;
    for component in Component::ALL {
        let name = component.name();
        let (given, own) = (values(component), &ReleaseObjects::of("demo").component(component));
        let workload = rendered.object("Deployment", own).or_else(|_| rendered.object("StatefulSet", own))?;
        assert_eq!(workload["spec"]["replicas"], 1, "{name}");
        let pod = rendered.pod(own)?;
        let (spec, main) = (&pod["spec"], container(pod, name)?);
        assert_eq!(main["image"], format!("example.com/{name}@{DIGEST}"), "{name}");
        assert_eq!(main["resources"], given["resources"], "{name}");
        assert_eq!(pod["metadata"]["labels"]["example.com/label"], name, "{name}");
        assert_eq!(pod["metadata"]["annotations"]["example.com/annotation"], name, "{name}");
        for field in ["nodeSelector", "affinity", "priorityClassName", "runtimeClassName"] {
            assert_eq!(spec[field], given["pod"][field], "{name}: {field}");
        }
        assert_eq!(spec["imagePullSecrets"], json!([{"name": "one"}, {"name": "two"}]), "{name}");
        let holds = |list: &Value, entry: &Value| list.as_array().is_some_and(|list| list.contains(entry));
        assert!(holds(&main["env"], &given["extraEnv"][0]), "{name}: {}", main["env"]);
        for (list, field) in [
            (&spec["tolerations"], "tolerations"),
            (&spec["volumes"], "volumes"),
            (&main["volumeMounts"], "volumeMounts"),
            (&spec["initContainers"], "initContainers"),
        ] {
            assert!(holds(list, &given["pod"][field][0]), "{name}: {field}: {list}");
        }
        let zones = spec["topologySpreadConstraints"].as_array().into_iter().flatten();
        let mut zones = zones.filter(|spread| spread["topologyKey"] == "topology.kubernetes.io/zone");
        assert_eq!(zones.next().context("over zones")?["whenUnsatisfiable"], "DoNotSchedule", "{name}");
        if component.has_child() {
            assert_eq!(strings(&main["args"]).last(), Some(&format!("--extra={name}").as_str()), "{name}");
            let install = container(pod, "install")?;
            assert_eq!(install["image"], format!("example.com/supervisor-{name}:next"));
            assert_eq!(install["resources"], given["resources"], "{name}");
        }
    }
    Ok(())
}

/// Returns a component's arguments and the index at which the upstream binary's arguments begin.
fn arguments(rendered: &Rendered, component: Component) -> Result<(Vec<String>, usize)> {
    let pod = rendered.pod(&ReleaseObjects::of("demo").component(component))?;
    let arguments: Vec<String> =
        strings(&container(pod, component.name())?["args"]).into_iter().map(str::to_owned).collect();
    let child = arguments.iter().position(|argument| argument == "--").unwrap_or(arguments.len());
    Ok((arguments, child))
}

#[test]
fn cluster_wide_values_reach_the_components_that_need_them() -> Result<()> {
    let rendered = with(
        &[
            r#"featureGates={"One":true,"Two":false}"#,
            r#"network={"serviceSubnets":["10.1.0.0/16","fd01::/112"],"podSubnets":["10.2.0.0/16","fd02::/48"],"dnsDomain":"example.internal"}"#,
            r#"apiServer.serviceAccountIssuers=["https://one.example.com","https://two.example.com"]"#,
        ]
        .map(str::to_owned),
    )?;
    let gates = "--feature-gates=One=true,Two=false".to_owned();
    for component in Component::ALL {
        let expected = [Component::KubeApiserver, Component::KubeControllerManager, Component::KubeScheduler]
            .contains(&component);
        let Ok((arguments, child)) = arguments(&rendered, component) else { continue };
        assert_eq!(arguments[child..].contains(&gates), expected, "{component}: {arguments:?}");
    }
    let services = ["--service-subnet=10.1.0.0/16", "--service-subnet=fd01::/112"];
    let pods = ["--pod-subnet=10.2.0.0/16", "--pod-subnet=fd02::/48"];
    let issuers = [
        "--service-account-issuer=https://one.example.com",
        "--service-account-issuer=https://two.example.com",
    ];
    for (component, expected) in [
        (Component::KubeApiserver, &services[..]),
        (Component::KubeApiserver, &issuers),
        (Component::KubeControllerManager, &services),
        (Component::KubeControllerManager, &pods),
        (Component::CertificateAuthority, &services),
        (Component::CertificateAuthority, &["--cluster-domain=example.internal"]),
    ] {
        let (arguments, child) = arguments(&rendered, component)?;
        let flag = expected[0].split_once('=').context("a flag")?.0;
        let found: Vec<&str> = arguments[..child]
            .iter()
            .map(String::as_str)
            .filter(|argument| argument.split_once('=').is_some_and(|(name, _)| name == flag))
            .collect();
        assert_eq!(found, expected, "{component}: in this order");
    }
    Ok(())
}

#[test]
fn reserved_flags_are_rejected_with_a_value_that_exists() -> Result<()> {
    let defaults = chart_tests::read_chart_file(CHART, "values.yaml")?;
    for component in Component::ALL.into_iter().filter(|component| component.has_child()) {
        let reserved = supervisor_flags::reserved_flags(component);
        let given: Vec<String> =
            reserved.keys().map(|flag| format!("--{}=1", flag.replace('*', "x"))).collect();
        let key = component.descriptor().values_key;
        let error =
            with(&[format!("{key}.extraArgs={}", json!(given))]).err().context("a rejection")?.to_string();
        for (flag, reservation) in reserved {
            let (flag, text) =
                (flag.replace('*', "x"), reservation.explain(supervisor_flags::Interface::Chart));
            assert!(
                error.contains(&format!("{key}.extraArgs: --{flag} is not allowed: {text}.")),
                "{flag}: {error}"
            );
            if let Some(value) = reservation.alternative(supervisor_flags::Interface::Chart) {
                let pointer = format!("/{}", value.replace('.', "/"));
                assert!(defaults.pointer(&pointer).is_some(), "--{flag} names {value}, which does not exist");
            }
        }
    }
    Ok(())
}

#[test]
fn a_variable_that_a_flag_would_override_is_rejected() -> Result<()> {
    for component in Component::ALL {
        let key = component.descriptor().values_key;
        let render = |name: &str| {
            let setting = format!("{key}.extraEnv={}", json!([{"name": name, "value": "1"}]));
            Rendered::of(CHART, &[crate::EVERYTHING], &[&setting])
        };
        let error = render("PILOTHOUSE_LOG_LEVEL").err().context(key)?.to_string();
        assert!(error.contains(&format!("{key}.extraEnv: PILOTHOUSE_LOG_LEVEL is not allowed")), "{error}");
        render("PILOTHOUSE_MAX_CRASHES")?;
    }
    Ok(())
}

#[test]
fn global_image_settings_and_platform_ids_reach_every_pod() -> Result<()> {
    let settings = [
        r#"global={"imageRegistry":"mirror.test:5000/cache","imagePullSecrets":["one",{"name":"two"}]}"#,
        r#"images.pullSecrets=["two","three"]"#,
        r#"images.pilothouse="registry.test/team/pilothouse""#,
        &format!(r#"clusterBootstrap.image.digest="{DIGEST}""#),
        r#"scheduler.image.repository="library/scheduler""#,
        "apiServer.pod.initContainers=[]",
        "platformAssignedIDs=true",
    ];
    let rendered = Rendered::of(CHART, &[crate::EVERYTHING], &settings)?;
    let mut images = Vec::new();
    for (name, pod) in rendered.pods() {
        assert_eq!(
            pod["spec"]["imagePullSecrets"],
            json!([{"name": "one"}, {"name": "two"}, {"name": "three"}]),
            "{name}"
        );
        for field in ["runAsUser", "runAsGroup", "fsGroup"] {
            assert!(!pod.to_string().contains(&format!("\"{field}\"")), "{name} sets {field}");
        }
        for container in chart_tests::containers(pod) {
            let path = container["image"].as_str().and_then(|it| it.strip_prefix("mirror.test:5000/cache/"));
            images.push(path.with_context(|| format!("{name}: {}", container["image"]))?);
        }
    }
    for expected in [&format!("team/pilothouse/cluster-bootstrap@{DIGEST}"), "library/scheduler:v", "etcd@"] {
        assert!(images.iter().any(|image| image.starts_with(expected)), "no {expected} in {images:?}");
    }
    // The images of the add-ons appear in configuration, not in Pods.
    let upstream = rendered.objects().find(|object| object.to_string().contains("registry.k8s.io"));
    assert_eq!(upstream, None);
    let secrets = r#"\"imagePullSecrets\":[\"one\",\"two\"]"#;
    assert!(rendered.objects().any(|object| object.to_string().contains(secrets)));
    Ok(())
}
