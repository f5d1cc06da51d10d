//! What an API server says to the chart: admitted where `restricted` is enforced, from somebody who has nothing but the
//! built-in role `admin` of one namespace; upgraded to another version with other values, rolled back, taken away again.
//! No node runs here: that Pods become ready is shown on real nodes.
#![allow(clippy::expect_used, clippy::panic, reason = "test code: a broken expectation is a failed test")]

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use chart_tests::{Copies, Rendered, containers, strings};
use test_harness::{ControlPlane, SMALLEST, component, eventually};

/// Bound to the role `admin` of the namespace and to nothing else.
const TENANT: &str = "tenant";
/// What says where the Helm is that people use now.
const HELM: &str = "PILOTHOUSE_HELM";
/// The same of the one that others still have. It patches objects; its successor applies them on the server.
const HELM_3: &str = "PILOTHOUSE_HELM_3";

/// A management cluster with one namespace, and commands that speak to it.
struct Management {
    plane: ControlPlane,
}

impl Management {
    async fn ready() -> Self {
        let plane = ControlPlane::ready(&SMALLEST).await;
        let management = Self { plane };
        management.kubectl("create namespace tenants");
        management.kubectl("label namespace tenants pod-security.kubernetes.io/enforce=restricted");
        management.kubectl("create rolebinding tenant --clusterrole=admin --user=tenant --namespace=tenants");
        // The controllers put it together from others, a moment after the API server is ready.
        eventually("the role `admin`", Duration::from_secs(60), async || {
            let rules = management.kubectl("get clusterrole admin --output=jsonpath={.rules}");
            if rules.contains("networkpolicies") { Ok(()) } else { Err(rules) }
        })
        .await;
        management
    }

    /// What kubectl says to the administrator.
    fn kubectl(&self, line: &str) -> String {
        self.run(Command::new(component("kubectl")).args(line.split(' ')))
    }

    /// What one of the Helms says to the tenant.
    fn helm(&self, helm: &str, line: &str, chart: Option<&Path>, values: &[PathBuf]) -> String {
        let mut command = Command::new(std::env::var_os(helm).expect("it says where helm is"));
        command.args(line.split(' ')).args(chart).args(["--namespace", "tenants", "--kube-as-user", TENANT]);
        for file in values {
            command.arg("--values").arg(file);
        }
        self.run(&mut command)
    }

    fn run(&self, command: &mut Command) -> String {
        let output = command.env("KUBECONFIG", self.plane.kubeconfig()).output().expect("it starts");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{command:?}: {said}");
        assert!(!said.contains("would violate PodSecurity"), "{command:?}: {said}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Waits for so many Pods of the release: what does not fit the namespace's rules is refused when Pods are made.
    async fn pods(&self, release: &str, count: usize) {
        let line = format!(
            "get pods --namespace=tenants --selector=app.kubernetes.io/instance={release} --output=name"
        );
        eventually("all Pods admitted", Duration::from_secs(60), async || {
            let found = self.kubectl(&line).lines().count();
            if found == count { Ok(()) } else { Err(format!("{found} of {count}")) }
        })
        .await;
    }
}

fn chart() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../charts/hosted-control-plane")
}

fn example() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../charts/examples/etcd-and-api-server")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs helm, our binaries and upstream's: cargo xtask test --step chart"]
async fn an_admin_of_a_namespace_installs_upgrades_and_uninstalls() {
    let management = Management::ready().await;
    for (helm, release) in [(HELM, "demo"), (HELM_3, "other")] {
        comes_changes_and_goes(&management, helm, release).await;
    }
    // The other shapes are admitted too.
    management.helm(HELM, "install small", Some(&chart()), &[chart().join("values-small.yaml")]);
    management.pods("small", 6).await;
    management.helm(HELM, "install bare", Some(&chart()), &[chart().join("tests/scenarios/bare.yaml")]);
    management.pods("bare", 3 + 2 + 2 + 2 + 2 + 1).await;
    management.helm(HELM, "install custom", Some(&example()), &[]);
    management.pods("custom", 4).await;
}

async fn comes_changes_and_goes(management: &Management, helm: &str, release: &str) {
    let high_availability = [chart().join("values-ha.yaml")];
    management.helm(helm, &format!("install {release}"), Some(&chart()), &high_availability);
    management.pods(release, 3 + 2 + 2 + 2 + 2 + 1).await;

    let copies = Copies::new().expect("a directory");
    let next = copies.with_version("charts/hosted-control-plane", "9.9.9").expect("a copy");
    let other_values = [chart().join("tests/scenarios/every-mutable-value.yaml")];
    management.helm(helm, &format!("upgrade {release}"), Some(&next), &other_values);
    let next = "get statefulsets,deployments --namespace=tenants --selector=helm.sh/chart=hosted-control-plane-9.9.9 --output=name";
    assert!(management.kubectl(next).contains(&format!("{release}-cluster-bootstrap")));
    management.helm(helm, &format!("rollback {release} 1"), None, &[]);
    assert_eq!(management.kubectl(next), "");

    management.helm(helm, &format!("uninstall {release} --wait --timeout 60s"), None, &[]);
    let kept = format!(
        "get services,statefulsets,deployments,secrets,serviceaccounts,roles,poddisruptionbudgets,networkpolicies,persistentvolumeclaims --namespace=tenants --selector=app.kubernetes.io/instance={release} --output=name"
    );
    let claims = format!("persistentvolumeclaim/data-{release}-etcd-");
    let kept: Vec<String> = management.kubectl(&kept).lines().map(str::to_owned).collect();
    assert!(kept.len() >= 3 && kept.iter().all(|object| object.starts_with(&claims)), "{kept:?}");
}

/// What the Pod of `helm test` runs, run here: against a control plane with everything it asks for.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs helm, our binaries and upstream's: cargo xtask test --step chart"]
async fn every_step_of_helm_test_works() {
    let plane = ControlPlane::ready(&SMALLEST).await;
    let rendered = Rendered::of("charts/hosted-control-plane", &[], &[]).expect("it renders");
    let directory = tempfile::tempdir().expect("a directory");
    let written = rendered.object("ConfigMap", "demo-test").expect("the test's objects");
    for (name, text) in written["data"].as_object().expect("its files") {
        let mut file = File::create(directory.path().join(name)).expect("it can be made");
        file.write_all(text.as_str().expect("a file").as_bytes()).expect("it can be written");
    }
    let pod = rendered.object("Pod", "demo-test").expect("the test");
    assert!(containers(pod).count() > 5);
    for container in containers(pod) {
        let mut command = Command::new(component("kubectl"));
        command.arg("--kubeconfig").arg(plane.kubeconfig());
        for argument in strings(&container["args"]) {
            match argument.split_once('=') {
                Some(("--kubeconfig" | "--server", _)) => {}
                Some(("--filename", file)) => {
                    let name = Path::new(file).file_name().expect("it has a name");
                    command.arg("--filename").arg(directory.path().join(name));
                }
                _ => drop(command.arg(argument)),
            }
        }
        let output = command.output().expect("kubectl starts");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}: {said}", container["name"]);
    }
}
