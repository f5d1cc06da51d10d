//! Uses the chart without `helm install`: as a dependency of another chart, rendered and applied.

use std::path::PathBuf;
use std::time::Duration;

use management_cluster::ManagementCluster;
use test_harness::component;
use test_harness::hosted::{Helm, HostedApi, Release, Tenant, chart};

use super::READY_TIMEOUT;

const TIMEOUT: Duration = Duration::from_secs(60);
/// One Pod per component.
const SMALL_PODS: usize = 7;
/// An unused port in the NodePort range.
const NODE_PORT: u16 = 30443;

/// A parent chart that is deployed as a `GitOps` controller would: Helm only renders it. Clients
/// connect through a NodePort.
pub(crate) struct Platform<'a> {
    tenant: &'a Tenant,
    helm: &'a Helm,
    chart: tempfile::TempDir,
    values: Vec<String>,
    address: String,
}

impl<'a> Platform<'a> {
    const NAME: &'static str = "platform";

    /// `address` is the address of a node.
    pub(crate) async fn new(tenant: &'a Tenant, helm: &'a Helm, address: &str) -> Self {
        let values = [
            "apiServer.service.type=NodePort".to_owned(),
            format!("apiServer.service.nodePort={NODE_PORT}"),
            format!("apiServer.externalAddresses={{{address}}}"),
            // The hosted cluster is dual-stack, and the listeners accept both IP families.
            "network.serviceSubnets={10.96.0.0/16,fd00:96::/112}".to_owned(),
            "network.podSubnets={10.244.0.0/16,fd00:244::/48}".to_owned(),
            "listenAddress=::".to_owned(),
        ];
        let values = values.map(|value| format!("--set=hosted-control-plane.{value}")).into();
        Self { tenant, helm, chart: parent_chart(helm).await, values, address: address.to_owned() }
    }

    /// Renders the chart, and applies it first as a dry run and then for real.
    pub(crate) async fn install(&self) {
        let manifests = self.rendered().await;
        let why = apply(self.tenant, &manifests, &["--dry-run=server"]).await.unwrap_err();
        let errors: Vec<&str> = why.lines().filter(|line| line.contains("rror from")).collect();
        assert!(!errors.is_empty(), "{why}");
        for error in errors {
            let binding =
                error.contains("rolebindings.rbac.authorization.k8s.io") && error.contains("not found");
            assert!(binding, "only a RoleBinding may fail in a dry run, because its Role is missing: {why}");
        }
        assert_eq!(apply(self.tenant, &manifests, &[]).await.unwrap(), objects(&manifests));
    }

    /// Checks that a second apply has no field conflicts, and that the unmodified kubeconfig works
    /// from another node.
    pub(crate) async fn works(&self, cluster: &ManagementCluster) {
        let release = self.release();
        release.until_ready(SMALL_PODS, READY_TIMEOUT).await;
        let manifests = self.rendered().await;
        let applied =
            apply(self.tenant, &manifests, &["--dry-run=server"]).await.expect("a dry run is clean");
        assert_eq!(applied, objects(&manifests));
        println!("a server-side dry run applies all {applied} objects of {} again", Self::NAME);

        let hosted = HostedApi::new(cluster, self.tenant, &release, TIMEOUT).await;
        let kubeconfig = format!("--kubeconfig={}", hosted.kubeconfig().display());
        let kubeconfig = kubeconfig.as_str();
        let server = "--output=jsonpath={.clusters[0].cluster.server}";
        let named = cluster.node_exec(2, component("kubectl"), [kubeconfig, "config", "view", server]).await;
        assert_eq!(named.unwrap().output, format!("https://{}:{NODE_PORT}", self.address));
        let ready = cluster.node_exec(2, component("kubectl"), [kubeconfig, "get", "--raw=/readyz"]).await;
        assert_eq!(ready.unwrap().output.trim(), "ok");
        let ranges = hosted.pod_cidrs_of_new_node("worker").await;
        assert_eq!(ranges, r#"["10.244.0.0/24","fd00:244::/64"]"#);
        for pod in release.pods().await {
            assert_eq!(pod.restarts, 0, "{pod:?}");
        }
    }

    /// Returns the equivalent release, for inspecting its objects.
    pub(crate) fn release(&self) -> Release<'a> {
        Release::new(self.tenant, self.helm, Self::NAME, &[])
    }

    /// Deletes all applied objects, as a `GitOps` controller does when it prunes.
    pub(crate) async fn remove(&self) {
        let file = written(&self.rendered().await);
        let line = ["delete", "--wait", "--filename", file.path().to_str().unwrap()];
        self.tenant.kubectl(&line).await.unwrap();
    }

    async fn rendered(&self) -> String {
        let chart = self.chart.path().display().to_string();
        rendered(self.tenant, self.helm, Self::NAME, &chart, &self.values).await
    }
}

/// Checks that another field manager can take over a Helm release. This needs `--force-conflicts`,
/// because atomic lists, such as projected volume sources, differ after defaulting.
pub(crate) async fn may_take_over(tenant: &Tenant, helm: &Helm, name: &str, values: &[String]) {
    let manifests = rendered(tenant, helm, name, &chart().display().to_string(), values).await;
    let how = ["--dry-run=server", "--force-conflicts"];
    assert_eq!(apply(tenant, &manifests, &how).await.unwrap(), objects(&manifests));
}

/// Renders a release. `values` are extra Helm arguments.
async fn rendered(tenant: &Tenant, helm: &Helm, name: &str, chart: &str, values: &[String]) -> String {
    let mut line = vec!["template", name, chart, "--namespace", tenant.namespace(), "--no-hooks"];
    line.extend(values.iter().map(String::as_str));
    let (one, other) =
        (helm.succeeds(&line, TIMEOUT).await.output, helm.succeeds(&line, TIMEOUT).await.output);
    assert_eq!(one, other, "rendering is deterministic");
    one
}

/// Applies manifests as the tenant. Returns the number of applied objects.
async fn apply(tenant: &Tenant, manifests: &str, how: &[&str]) -> Result<usize, String> {
    let file = written(manifests);
    let mut line = vec!["apply", "--server-side", "--filename", file.path().to_str().unwrap()];
    line.extend(how);
    Ok(tenant.kubectl(&line).await?.lines().count())
}

fn written(manifests: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
    std::fs::write(file.path(), manifests).unwrap();
    file
}

fn objects(manifests: &str) -> usize {
    manifests.lines().filter(|line| line.starts_with("kind: ")).count()
}

/// Creates a parent chart with a conditional dependency on the chart, a global, and
/// values-small.yaml.
async fn parent_chart(helm: &Helm) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let chart_path: PathBuf = chart().canonicalize().unwrap();
    let description = std::fs::read_to_string(chart_path.join("Chart.yaml")).unwrap();
    let version = description.lines().find_map(|line| line.strip_prefix("version: ")).unwrap();

    let parent = format!(
        "apiVersion: v2\nname: platform\nversion: 1.0.0\ndependencies:\n  - name: hosted-control-plane\n    version: \
         {version}\n    repository: file://{}\n    condition: hosted-control-plane.enabled\n",
        chart_path.display()
    );
    let mut values = "global:\n  region: here\nhosted-control-plane:\n  enabled: true\n".to_owned();
    for line in std::fs::read_to_string(chart_path.join("values-small.yaml")).unwrap().lines() {
        values.extend(["  ", line, "\n"]);
    }
    std::fs::write(directory.path().join("Chart.yaml"), parent).unwrap();
    std::fs::write(directory.path().join("values.yaml"), values).unwrap();

    let path = directory.path().display().to_string();
    helm.succeeds(&["dependency", "build", &path], TIMEOUT).await;

    let without = ["template", "demo", &path, "--set=hosted-control-plane.enabled=false"];
    assert_eq!(
        helm.succeeds(&without, TIMEOUT).await.output.trim(),
        "",
        "the condition disables the dependency"
    );
    directory
}
