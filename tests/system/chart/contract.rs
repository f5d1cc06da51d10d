//! The chart and the binaries agree on names, ports, paths, users, settings and RBAC permissions.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use base_names::objects::{CLUSTER_RECORD_KEY, KUBECONFIG_KEY, MAX_RELEASE_NAME_LENGTH, VERSION_RECORD_KEY};
use base_names::{Component, ReleaseObjects, labels, ports};
use serde_json::Value;
use test_harness::chart::{Process, Rendered, container, strings};
use test_harness::{Permission, kubeconfig_permission, metrics_client_permission, permissions_of};

use crate::chart::{CHART, EVERY_MUTABLE_VALUE, EVERYTHING, EXAMPLE, NAMED, RESTORE};

fn everything() -> Result<Rendered> {
    Rendered::of(CHART, &[EVERYTHING], &[NAMED])
}

fn demo() -> ReleaseObjects {
    ReleaseObjects::of("demo")
}

#[test]
fn binaries_accept_the_arguments_of_all_scenarios_and_examples() -> Result<()> {
    let adopted = include_str!("../../../charts/examples/existing-api-server/after.yaml");
    for (name, count, rendered) in [
        ("everything", Component::ALL.len() + 1, Rendered::of(CHART, &[EVERYTHING, RESTORE], &[])?),
        ("every mutable value", Component::ALL.len(), Rendered::of(CHART, &[EVERY_MUTABLE_VALUE], &[])?),
        ("names that look like other types", 7, Rendered::named(CHART, "true", "12345")?),
        ("etcd-and-api-server", 4, Rendered::named(EXAMPLE, "true", "12345")?),
        ("standalone-etcd", 1, Rendered::of("charts/examples/standalone-etcd", &[], &[])?),
        ("existing-api-server", 1, Rendered::parse(adopted)?),
    ] {
        assert_eq!(Process::all(&rendered).count(), count, "{name}");
        Process::all(&rendered).try_for_each(|process| process.check(&[])).context(name)?;
    }
    Ok(())
}

#[test]
fn each_component_runs_its_own_binary_as_its_own_user() -> Result<()> {
    let rendered = everything()?;
    let mut users = BTreeSet::new();
    for component in Component::ALL {
        let pod = rendered.pod(&demo().component(component))?;
        let main = container(pod, component.name())?;
        let command = strings(&main["command"]);
        if component.has_child() {
            assert_eq!(command, [format!("/pilothouse/{}", component.supervisor())], "{component}");
            let install = container(pod, "install")?;
            assert_eq!(strings(&install["command"]), [format!("/{}", component.supervisor())]);
            assert_eq!(strings(&install["args"]), ["install", "/pilothouse"]);
            let image = install["image"].as_str().unwrap_or_default();
            assert!(image.ends_with(&format!("/{}:0.1.0", component.supervisor())), "{image}");
        } else {
            assert_eq!(command, [format!("/{}", component.supervisor())], "{component}");
        }
        let uid = component.descriptor().uid;
        assert_eq!(pod["spec"]["securityContext"]["runAsUser"], uid, "{component}");
        assert!(users.insert(uid), "{component} shares its user ID");
    }
    Ok(())
}

#[test]
fn ports_match_the_binaries() -> Result<()> {
    let rendered = everything()?;

    for component in Component::ALL {
        let main = container(rendered.pod(&demo().component(component))?, component.name())?;
        let found: Vec<_> = main["ports"].as_array().into_iter().flatten().filter_map(port).collect();
        let mut expected = component.descriptor().ports.to_vec();
        if component == Component::Etcd {
            expected.push(("metrics", 2382));
        }
        expected.push(("health", ports::HEALTH));
        expected.sort_unstable();
        assert_eq!(sorted(found), expected, "{component}");

        for probe in ["livenessProbe", "readinessProbe"] {
            assert_eq!(main[probe]["httpGet"]["port"], "health", "{component}");
        }
    }

    let services = [
        (demo().component(Component::Etcd), vec![ports::ETCD_CLIENT]),
        (demo().etcd_peers(), vec![ports::ETCD_PEER, ports::HEALTH]),
        (demo().component(Component::KubeApiserver), vec![ports::KUBE_APISERVER]),
        (demo().apiserver_replicas(), vec![ports::KUBE_APISERVER, ports::HEALTH]),
        (demo().apiserver_addresses(), vec![ports::KUBE_APISERVER]),
        (demo().component(Component::Konnectivity), vec![ports::KONNECTIVITY_AGENT]),
        (demo().konnectivity_addresses(), vec![ports::KONNECTIVITY_TUNNEL]),
        (demo().component(Component::CertificateAuthority), vec![ports::CERTIFICATE_AUTHORITY]),
    ];
    for (name, expected) in &services {
        let service = rendered.object("Service", name)?;
        let found: Vec<_> = service["spec"]["ports"].as_array().into_iter().flatten().collect();
        assert_eq!(
            found.iter().filter_map(|port| port["port"].as_u64()).collect::<Vec<_>>(),
            expected.iter().copied().map(u64::from).collect::<Vec<_>>(),
            "{name}"
        );
    }
    assert_eq!(rendered.kind("Service").count(), services.len());
    Ok(())
}

fn port(port: &Value) -> Option<(&str, u16)> {
    Some((port["name"].as_str()?, u16::try_from(port["containerPort"].as_u64()?).ok()?))
}

fn sorted<T: Ord>(mut list: Vec<T>) -> Vec<T> {
    list.sort_unstable();
    list
}

#[test]
fn object_names_match_the_binaries() -> Result<()> {
    let rendered = everything()?;
    let demo = demo();

    for component in Component::ALL {
        let name = demo.component(component);
        let kind = if component == Component::Etcd { "StatefulSet" } else { "Deployment" };
        for kind in [kind, "ServiceAccount", "Role", "RoleBinding", "PodDisruptionBudget", "NetworkPolicy"] {
            rendered.object(kind, &name)?;
        }
        assert_eq!(rendered.pod(&name)?["spec"]["serviceAccountName"], name.as_str());
    }

    rendered.object("ConfigMap", &demo.anchor())?;
    let peers = demo.etcd_peers();
    assert_eq!(
        rendered.object("StatefulSet", &demo.component(Component::Etcd))?["spec"]["serviceName"],
        peers.as_str()
    );
    assert_eq!((CLUSTER_RECORD_KEY, VERSION_RECORD_KEY), ("record.json", "kubernetes"));

    let test = rendered.object("Pod", "demo-test")?;
    let volumes = test["spec"]["volumes"].to_string();
    assert!(volumes.contains(&demo.kubeconfig()), "{volumes}");
    assert!(
        test["spec"]["initContainers"]
            .to_string()
            .contains(&format!("--kubeconfig=/kubeconfig/{KUBECONFIG_KEY}"))
    );
    Ok(())
}

#[test]
fn arguments_refer_to_the_right_services_and_objects() -> Result<()> {
    let rendered = everything()?;
    let demo = demo();
    let host = |name: String| format!("{name}.tenants.svc");

    for component in
        Component::ALL.into_iter().filter(|component| *component != Component::CertificateAuthority)
    {
        let pod = rendered.pod(&demo.component(component))?;
        let settings = Process::named(&rendered, component.name())?.settings()?;
        let has = |key: &str, value: String| {
            assert_eq!(settings.get(key), Some(&value.into()), "{component}: {key}");
        };
        let reaches = |peer: Component, port: u16| {
            has(&format!("peers.{peer}.url"), format!("https://{}:{port}", host(demo.component(peer))));
        };

        reaches(Component::CertificateAuthority, ports::CERTIFICATE_AUTHORITY);
        has("state.trust.object", demo.trust());
        if component.has_child() {
            has("state.restartLock.object", demo.restart_lease(component));
        }

        match component {
            Component::Etcd => {
                has("state.clusterRecord.object", demo.cluster_record());
                has("peers.etcd.statefulSet", demo.component(component));
                has("peers.etcd.service", host(demo.etcd_peers()));
            }
            Component::EtcdBackup => {
                reaches(Component::Etcd, ports::ETCD_CLIENT);
                has("state.clusterRecord.object", demo.cluster_record());
            }
            Component::KubeApiserver => {
                reaches(Component::Etcd, ports::ETCD_CLIENT);
                has("peers.etcd.service", host(demo.etcd_peers()));
                has("state.versionRecord.object", demo.version_record());
                has("peers.kube-apiserver.readyService", host(demo.apiserver_replicas()));
                has("peers.kube-apiserver.service", host(demo.apiserver_addresses()));
                has("peers.konnectivity.service", host(demo.konnectivity_addresses()));
            }
            _ => {
                reaches(Component::KubeApiserver, ports::KUBE_APISERVER);
                match component {
                    Component::ClusterBootstrap => has("state.versionRecord.object", demo.version_record()),
                    Component::Konnectivity => {
                        has("peers.konnectivity.service", host(demo.konnectivity_addresses()));
                    }
                    _ => has("peers.kube-apiserver.service", host(demo.apiserver_addresses())),
                }
            }
        }

        let volumes = pod["spec"]["volumes"].to_string();
        assert!(volumes.contains(&format!("\"audience\":\"{}\"", demo.audience("tenants"))), "{volumes}");
    }
    Ok(())
}

fn permissions(rendered: &Rendered, component: Component) -> Result<Vec<Permission>> {
    let role = rendered.object("Role", &demo().component(component))?;
    let rules = role["rules"].as_array().context("a Role without rules")?;
    let list =
        |rule: &Value, key: &str| strings(&rule[key]).into_iter().map(str::to_owned).collect::<Vec<_>>();
    let permission = |rule: &Value| {
        let (groups, resources) = (list(rule, "apiGroups"), list(rule, "resources"));
        assert_eq!((groups.len(), resources.len()), (1, 1), "{rule}");
        Permission {
            group: groups.concat(),
            resource: resources.concat(),
            names: sorted(list(rule, "resourceNames")),
            verbs: sorted(list(rule, "verbs")),
        }
    };
    Ok(sorted(rules.iter().map(permission).collect()))
}

#[test]
fn roles_grant_exactly_the_permissions_that_the_binaries_use() -> Result<()> {
    let rendered = Rendered::of(CHART, &[EVERYTHING], &[NAMED, r#"etcd.lostVolumeTimeout="5m""#])?;
    for component in Component::ALL {
        let mut expected = permissions_of(component, &demo());
        if component == Component::CertificateAuthority {
            expected.push(metrics_client_permission(&demo()));
            expected.sort_unstable();
        }
        expected.extend(kubeconfig_permission(component, demo().scoped_kubeconfig("ci")));
        assert_eq!(permissions(&rendered, component)?, sorted(expected), "{component}");
    }
    let test = serde_json::json!([
        {"apiGroups": [""], "resources": ["persistentvolumeclaims", "pods"], "verbs": ["list"]},
        {"apiGroups": ["apps"], "resources": ["deployments", "statefulsets"], "verbs": ["list"]},
    ]);
    assert_eq!(rendered.object("Role", "demo-test")?["rules"], test);
    assert_eq!(rendered.object("Role", "demo-wait")?["rules"], test);
    let storage_rules =
        rendered.object("Role", "demo-etcd-storage")?["rules"].as_array().into_iter().flatten();
    assert_eq!(storage_rules.map(|rule| rule["resourceNames"].is_array()).collect::<Vec<_>>(), [true; 4]);
    assert_eq!(rendered.kind("Role").count(), Component::ALL.len() + 3);
    assert_eq!(rendered.kind("ClusterRole").count() + rendered.kind("ClusterRoleBinding").count(), 0);
    Ok(())
}

/// The certificate-authority needs all its permissions. The other components may have a subset.
#[test]
fn example_chart_grants_matching_permissions() -> Result<()> {
    // The example evicts no Pods from dead nodes.
    let chart = Rendered::of(CHART, &[], &["podDisruptionBudgets=false"])?;
    let example = Rendered::of(EXAMPLE, &[], &[])?;
    let without_names = |rendered: &Rendered, component: Component| -> Result<BTreeSet<_>> {
        let permissions = permissions(rendered, component)?;
        // The example does not set the optional `state.settingsRecord`.
        Ok(permissions
            .into_iter()
            .filter(|permission| permission.names != [demo().settings_record()])
            .map(|permission| (permission.group, permission.resource, permission.verbs))
            .collect())
    };

    for component in [Component::Etcd, Component::KubeApiserver, Component::ClusterBootstrap] {
        let (granted, allowed) = (without_names(&example, component)?, without_names(&chart, component)?);
        for (group, resource, verbs) in &granted {
            let mut rules = allowed.iter().filter(|rule| (&rule.0, &rule.1) == (group, resource));
            let is_allowed = rules.any(|rule| verbs.iter().all(|verb| rule.2.contains(verb)));
            assert!(is_allowed, "{component}: {verbs:?} for {resource}");
        }
    }

    let authority = Component::CertificateAuthority;
    let mut needed = without_names(&chart, authority)?;
    // The example does not give it the optional `peers.etcd.statefulSet`.
    needed.retain(|(_, resource, verbs)| {
        resource != "statefulsets" && resource != "persistentvolumeclaims" && *verbs != ["delete"]
    });
    assert_eq!(without_names(&example, authority)?, needed);
    Ok(())
}

/// Only the labels for the manager, the version and the chart differ.
#[test]
fn runtime_objects_have_the_same_labels_as_chart_objects() -> Result<()> {
    let rendered = everything()?;
    let demo = demo();
    for component in Component::ALL {
        let role = rendered.object("Role", &demo.component(component))?;
        let labels = role["metadata"]["labels"].as_object().context("a Role without labels")?;
        let mut own = BTreeMap::new();
        for (name, value) in labels {
            let differs = ["app.kubernetes.io/managed-by", "app.kubernetes.io/version", "helm.sh/chart"];
            if !differs.contains(&name.as_str()) {
                own.insert(name.clone(), value.as_str().context("a label is not a string")?.to_owned());
            }
        }
        let mut runtime = labels::recommended(Some(&demo), component);
        assert_eq!(runtime.remove("app.kubernetes.io/managed-by").as_deref(), Some("pilothouse"));
        assert_eq!(runtime, own, "{component}");
    }
    Ok(())
}

#[test]
fn name_length_limit_matches_the_binaries() -> Result<()> {
    let named = |length: usize| format!("nameOverride=\"{}\"", "r".repeat(length));
    Rendered::of(CHART, &[], &[&named(MAX_RELEASE_NAME_LENGTH)])?;
    let error =
        format!("{:#}", Rendered::of(CHART, &[], &[&named(MAX_RELEASE_NAME_LENGTH + 1)]).unwrap_err());
    assert!(error.contains("at most 30"), "{error}");
    Ok(())
}
