//! Installs, upgrades, rolls back and uninstalls the chart against a real API server. The namespace
//! enforces the `restricted` Pod Security Standard, and the user has only the built-in `admin`
//! role. There are no nodes: the `hosted` suite tests that Pods become ready.

mod changes;
mod endpoint_policy;
mod fake_kubelet;
mod first_install;
mod quotas;
mod rules;
mod storage;
mod undo;

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use base_status::Reason;
use test_harness::chart::{ChartCopies, Rendered, containers, strings};
use test_harness::{Health, LocalPlane, SMALLEST, component, eventually};
use tokio::task::JoinSet;

/// A user that has only the `admin` role in the namespace.
const TENANT: &str = "tenant";
/// The environment variable with the path of Helm 4, which uses server-side apply.
const HELM: &str = "PILOTHOUSE_HELM";
/// The environment variable with the path of Helm 3, which patches objects.
const HELM_3: &str = "PILOTHOUSE_HELM_3";

/// A management cluster with one tenant namespace.
struct Management {
    _kubelet: JoinSet<()>,
    plane: LocalPlane,
}

impl Management {
    async fn ready() -> Self {
        let plane = LocalPlane::ready(&SMALLEST).await;
        let management = Self { _kubelet: fake_kubelet::start(&plane).await, plane };
        management.kubectl("create namespace tenants");
        management.kubectl("label namespace tenants pod-security.kubernetes.io/enforce=restricted");
        management.kubectl("create rolebinding tenant --clusterrole=admin --user=tenant --namespace=tenants");
        // A controller aggregates this role shortly after the API server is ready.
        eventually("the role `admin`", Duration::from_secs(60), async || {
            let rules = management.kubectl("get clusterrole admin --output=jsonpath={.rules}");
            if rules.contains("networkpolicies") { Ok(()) } else { Err(rules) }
        })
        .await;
        management
    }

    /// Runs kubectl as the cluster administrator and returns its stdout.
    fn kubectl(&self, line: &str) -> String {
        self.run(Command::new(component("kubectl")).args(line.split(' ')))
    }

    /// Runs Helm as the tenant and returns its stdout.
    fn helm(&self, helm: &str, line: &str, chart: Option<&Path>, values: &[PathBuf]) -> String {
        let mut command = Command::new(std::env::var_os(helm).expect("the path of Helm is set"));
        command.args(line.split(' ')).args(chart).args(["--namespace", "tenants", "--kube-as-user", TENANT]);
        for file in values {
            command.arg("--values").arg(file);
        }
        self.run(&mut command)
    }

    fn run(&self, command: &mut Command) -> String {
        let output = command.env("KUBECONFIG", self.plane.kubeconfig()).output().expect("it starts");
        let stderr = String::from_utf8_lossy_owned(output.stderr);
        assert!(output.status.success(), "{command:?}: {stderr}");
        assert!(!stderr.contains("would violate PodSecurity"), "{command:?}: {stderr}");
        String::from_utf8_lossy_owned(output.stdout)
    }

    /// Waits for `count` Pods of the release. Pod Security is only enforced when Pods are created.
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
async fn namespace_admin_can_install_upgrade_and_uninstall() {
    let management = Management::ready().await;
    for (helm, release) in [(HELM, "demo"), (HELM_3, "other")] {
        install_upgrade_uninstall(&management, helm, release).await;
    }
    // The other configurations are admitted too.
    management.helm(HELM, "install small", Some(&chart()), &[chart().join("values-small.yaml")]);
    // A single etcd member with a volume also has a preflight Job.
    management.pods("small", 7 + 1).await;
    management.helm(HELM, "install bare", Some(&chart()), &[chart().join("tests/scenarios/bare.yaml")]);
    management.pods("bare", 3 + 2 + 2 + 2 + 2 + 1).await;
    // Without this rejection, the upgrade would delete etcd.
    let switch = Command::new(std::env::var_os(HELM).expect("the path of Helm is set"))
        .args(["upgrade", "bare", "--namespace=tenants", "--kube-as-user", TENANT])
        .arg(chart())
        .arg("--set=etcd.external.endpoints={https://etcd.example:2379},etcd.external.secretName=client")
        .env("KUBECONFIG", management.plane.kubeconfig())
        .output()
        .expect("it starts");
    assert!(String::from_utf8_lossy(&switch.stderr).contains("has its own etcd"), "{switch:?}");
    management.helm(HELM, "install custom", Some(&example()), &[]);
    management.pods("custom", 4).await;
    the_policy_of_the_guide_rejects_only_token_secrets(&management).await;
}

async fn the_policy_of_the_guide_rejects_only_token_secrets(management: &Management) {
    let policy = chart().join("../../docs/examples/secret-type-policy.yaml");
    management.run(Command::new(component("kubectl")).args(["apply", "-f"]).arg(policy));

    let create = |kind: &str| {
        let metadata = serde_json::json!({"name": "small-kubeconfig", "annotations": {"kubernetes.io/service-account.name": "none"}});
        let secret =
            serde_json::json!({"apiVersion": "v1", "kind": "Secret", "type": kind, "metadata": metadata});
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        write!(file, "{secret}").expect("it is written");
        Command::new(component("kubectl"))
            .arg("--as=system:serviceaccount:tenants:small-certificate-authority")
            .args([
                "apply",
                "--server-side",
                "--dry-run=server",
                "--validate=false",
                "--namespace=tenants",
                "-f",
            ])
            .arg(file.path())
            .env("KUBECONFIG", management.plane.kubeconfig())
            .output()
            .expect("it starts")
    };

    eventually("the policy rejects a token Secret", Duration::from_secs(30), async || {
        let output = create("kubernetes.io/service-account-token");
        if String::from_utf8_lossy(&output.stderr).contains("must not create") { Ok(()) } else { Err(output) }
    })
    .await;

    let allowed = create("Opaque");
    assert!(allowed.status.success(), "{allowed:?}");
}

async fn install_upgrade_uninstall(management: &Management, helm: &str, release: &str) {
    let high_availability = [chart().join("values-ha.yaml")];
    // The upgrade would need consent to turn this value off.
    let install = format!("install {release} --set=keepStateOnUninstall=false");
    management.helm(helm, &install, Some(&chart()), &high_availability);
    management.pods(release, 3 + 2 + 2 + 2 + 2 + 2 + 1).await;

    let copies = ChartCopies::new().expect("a directory");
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

/// Like an autoscaler, `kubectl scale` becomes the owner of the replica count.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_autoscaled_release_upgrades_pauses_and_resumes() {
    let management = Management::ready().await;
    let values = [chart().join("tests/scenarios/autoscaled.yaml")];
    for (helm, release) in [(HELM, "demo"), (HELM_3, "other")] {
        let deployment = format!("--namespace=tenants deployment/{release}-kube-apiserver");
        let replicas_after = |paused: bool| {
            management.helm(
                helm,
                &format!("upgrade {release} --set=paused={paused}"),
                Some(&chart()),
                &values,
            );
            management.kubectl(&format!("get {deployment} --ignore-not-found -o=jsonpath={{.spec.replicas}}"))
        };
        management.helm(helm, &format!("install {release}"), Some(&chart()), &[]);
        management.kubectl(&format!("scale {deployment} --replicas=3"));
        // Helm 3 removes the field regardless of its field manager.
        assert_eq!(replicas_after(false), if helm == HELM { "3" } else { "1" }, "{helm}");
        management.kubectl(&format!("scale {deployment} --replicas=4"));
        assert_eq!([false, true, false].map(replicas_after), ["4", "", "1"], "{helm}");
    }
}

/// Argo CD renders the chart without a cluster, and applies the result again and again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_syncs_keep_what_the_processes_wrote() {
    let management = Management::ready().await;
    let kubectl = |line: &str| management.kubectl(&format!("--namespace=tenants --as={TENANT} {line}"));
    let values = [chart().join("values-ha.yaml"), chart().join(crate::chart::RESTORE)];
    for (release, mode) in [("client", "--server-side=false"), ("server", "--server-side")] {
        let sync = |paused: bool| {
            let line = format!("template {release} --skip-tests --set=paused={paused}");
            let mut file = tempfile::NamedTempFile::new().expect("a file");
            let manifests = management.helm(HELM, &line, Some(&chart()), &values);
            file.write_all(manifests.as_bytes()).expect("the file is written");
            let path = file.path().display();
            kubectl(&format!("apply {mode} --filename={path}"));
            kubectl(&format!("get --filename={path} --output=jsonpath={{.items[*].spec}}"))
        };
        let etcd =
            |field| kubectl(&format!("get statefulset {release}-etcd --output=jsonpath={{.spec.{field}}}"));
        let first = sync(false);
        // A sync must keep what a process has written to a ConfigMap of the chart.
        let restore = format!("configmap {release}-restore");
        kubectl(&format!(r#"patch {restore} --patch={{"data":{{"status":"done"}}}}"#));
        assert_eq!(sync(false), first, "{mode}");
        assert_eq!(kubectl(&format!("get {restore} --output=jsonpath={{.data.status}}")), "done");

        let template = etcd("template");
        sync(true);
        sync(true);
        assert_eq!((etcd("replicas").as_str(), etcd("template")), ("0", template));
        assert_eq!(sync(false), first, "{mode}");
    }
}

/// Runs the commands of the `helm test` Pod against a control plane that is still starting, and
/// twice more with an unavailable aggregated API.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn helm_test_waits_for_the_control_plane_and_passes() {
    let plane = LocalPlane::starting(&SMALLEST);
    let rendered = Rendered::of("charts/hosted-control-plane", &[], &[]).expect("it renders");

    let directory = tempfile::tempdir().expect("a directory");
    let written = rendered.object("ConfigMap", "demo-test").expect("the test's objects");
    for (name, text) in written["data"].as_object().expect("its files") {
        let mut file = File::create(directory.path().join(name)).expect("the file is created");
        file.write_all(text.as_str().expect("a string").as_bytes()).expect("the file is written");
    }

    let pod = rendered.object("Pod", "demo-test").expect("the test");
    assert!(containers(pod).count() > 5);

    let kubectl = |arguments: &[&str], uid: &str| {
        let mut command = Command::new(component("kubectl"));
        command.arg("--kubeconfig").arg(plane.kubeconfig());
        for argument in arguments {
            match argument.split_once('=') {
                Some(("--kubeconfig" | "--server", _)) => {}
                Some(("--filename", file)) => {
                    let name = Path::new(file).file_name().expect("the path has a file name");
                    command.arg("--filename").arg(directory.path().join(name));
                }
                _ => drop(command.arg(argument.replace("$(POD_UID)", uid))),
            }
        }
        let output = command.output().expect("kubectl starts");
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy_owned(output.stderr)) }
    };

    // The main container needs a release, so the `local` and `hosted` suites run it.
    let passes = async |uid: &str| {
        for container in pod["spec"]["initContainers"].as_array().expect("the steps") {
            // Like the kubelet, repeat a sidecar's startup probe until it succeeds.
            if let ["kubectl", probe @ ..] = strings(&container["startupProbe"]["exec"]["command"]).as_slice()
            {
                eventually("the startup probe succeeds", Duration::from_secs(300), async || {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    kubectl(probe, uid)
                })
                .await;
            } else {
                assert_eq!(kubectl(&strings(&container["args"]), uid), Ok(()), "{}", container["name"]);
            }
        }
    };
    passes("first").await;

    let service = serde_json::json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": "v1.example.com"},
        "spec": {
            "group": "example.com", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1,
            "service": {"namespace": "default", "name": "missing"},
        },
    });
    base_fs::write_private(&directory.path().join("api.json"), service.to_string().as_bytes()).unwrap();
    assert_eq!(kubectl(&["create", "--filename=api.json"], ""), Ok(()));
    plane
        .until_verdict("the APIService is a notice", Duration::from_secs(150), |it| {
            it.health == Health::Ready && it.find(Reason::APIServiceUnavailable, "v1.example.com").is_some()
        })
        .await;
    passes("second").await;
    passes("third").await;
}
