//! The chart and the binaries agree on names, ports, paths, users, flags and RBAC permissions.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use base_names::objects::{CLUSTER_RECORD_KEY, KUBECONFIG_KEY, MAX_RELEASE_NAME_LENGTH, VERSION_RECORD_KEY};
use base_names::{Component, ReleaseObjects, labels, ports};
use chart_tests::{Flags, Rendered, check_arguments, container, strings};
use serde_json::Value;
use test_harness::{Permission, metrics_client_permission, permissions_of};

use crate::{CHART, EVERYTHING, EXAMPLE, NAMED};

fn everything() -> Result<Rendered> {
    Rendered::of(CHART, &[EVERYTHING], &[NAMED])
}

fn demo() -> ReleaseObjects {
    ReleaseObjects::of("demo")
}

#[test]
fn binaries_accept_all_their_arguments() -> Result<()> {
    let (all, plain, example) =
        (everything()?, Rendered::of(CHART, &[], &[])?, Rendered::of(EXAMPLE, &[], &[])?);
    for component in Component::ALL {
        let flags = Flags::of(component.supervisor(), "run")?;
        for rendered in [&all, &plain, &example] {
            let Ok(pod) = rendered.pod(&demo().component(component)) else { continue };
            let arguments = strings(&container(pod, component.name())?["args"]);
            assert_eq!(arguments.first(), Some(&"run"), "{component}");
            assert_eq!(flags.unknown(&arguments), [""; 0], "{}", flags.binary());
            check_arguments(component.supervisor(), &arguments)?;
        }
    }
    Ok(())
}

#[test]
fn binaries_accept_the_arguments_of_a_restore() -> Result<()> {
    let rendered = Rendered::of(CHART, &["tests/scenarios/restore.yaml"], &[])?;
    for component in [Component::Etcd, Component::CertificateAuthority] {
        let pod = rendered.pod(&demo().component(component))?;
        check_arguments(component.supervisor(), &strings(&container(pod, component.name())?["args"]))?;
    }
    let etcd = rendered.pod(&demo().component(Component::Etcd))?;
    let arguments = strings(&container(etcd, "restore")?["args"]);
    assert_eq!(Flags::of("etcd-backup", "restore")?.unknown(&arguments), [""; 0]);
    assert_eq!(arguments.first(), Some(&"restore"));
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
        test["spec"]["containers"]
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
    let authority = host(demo.component(Component::CertificateAuthority));
    for component in
        Component::ALL.into_iter().filter(|component| *component != Component::CertificateAuthority)
    {
        let pod = rendered.pod(&demo.component(component))?;
        let arguments = strings(&container(pod, component.name())?["args"]);
        let has =
            |argument: String| assert!(arguments.contains(&argument.as_str()), "{component}: no {argument}");
        has(format!("--authority-url=https://{authority}:{}", ports::CERTIFICATE_AUTHORITY));
        has(format!("--trust-config-map={}", demo.trust()));
        has("--caller-token-file=/var/run/secrets/pilothouse/caller-token".to_owned());
        if component.has_child() {
            has(format!("--restart-lease={}", demo.restart_lease(component)));
        }
        match component {
            Component::Etcd => {
                has(format!("--cluster-record-config-map={}", demo.cluster_record()));
                has(format!("--stateful-set={}", demo.component(component)));
                has(format!("--peer-domain={}", host(demo.etcd_peers())));
            }
            Component::EtcdBackup => {
                let etcd = host(demo.component(Component::Etcd));
                has(format!("--etcd-endpoint=https://{etcd}:{}", ports::ETCD_CLIENT));
                has(format!("--cluster-record-config-map={}", demo.cluster_record()));
            }
            Component::KubeApiserver => {
                has(format!(
                    "--etcd-endpoint=https://{}:{}",
                    host(demo.component(Component::Etcd)),
                    ports::ETCD_CLIENT
                ));
                has(format!("--etcd-members={}:{}", host(demo.etcd_peers()), ports::ETCD_CLIENT));
                has(format!("--version-record-config-map={}", demo.version_record()));
                let replicas = host(demo.apiserver_replicas());
                has(format!("--api-server-replicas={replicas}:{}", ports::KUBE_APISERVER));
                let all = host(demo.apiserver_addresses());
                has(format!("--api-server-supervisors={all}:{}", ports::HEALTH));
                let konnectivity = host(demo.konnectivity_addresses());
                has(format!("--konnectivity-supervisors={konnectivity}:{}", ports::HEALTH));
            }
            _ => {
                has(format!(
                    "--api-server=https://{}:{}",
                    host(demo.component(Component::KubeApiserver)),
                    ports::KUBE_APISERVER
                ));
                if ![Component::ClusterBootstrap, Component::Konnectivity].contains(&component) {
                    let replicas = host(demo.apiserver_addresses());
                    has(format!("--api-server-replicas={replicas}:{}", ports::KUBE_APISERVER));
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
    let rendered = everything()?;
    for component in Component::ALL {
        let mut expected = permissions_of(component, &demo());
        if component == Component::CertificateAuthority {
            expected.push(metrics_client_permission(&demo()));
            expected.sort_unstable();
        }
        assert_eq!(permissions(&rendered, component)?, expected, "{component}");
    }
    assert_eq!(rendered.kind("Role").count(), Component::ALL.len());
    assert_eq!(rendered.kind("ClusterRole").count() + rendered.kind("ClusterRoleBinding").count(), 0);
    Ok(())
}

/// The certificate-authority needs all its permissions. The other components may have a subset.
#[test]
fn example_chart_grants_matching_permissions() -> Result<()> {
    let (example, chart) = (Rendered::of(EXAMPLE, &[], &[])?, Rendered::of(CHART, &[], &[])?);
    let without_names = |rendered: &Rendered, component: Component| -> Result<BTreeSet<_>> {
        let permissions = permissions(rendered, component)?;
        Ok(permissions
            .into_iter()
            .map(|permission| (permission.group, permission.resource, permission.verbs))
            .collect())
    };
    for component in [Component::Etcd, Component::KubeApiserver, Component::ClusterBootstrap] {
        let (granted, allowed) = (without_names(&example, component)?, without_names(&chart, component)?);
        assert!(granted.is_subset(&allowed), "{component}: {granted:?}");
    }
    let authority = Component::CertificateAuthority;
    assert_eq!(without_names(&example, authority)?, without_names(&chart, authority)?);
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
