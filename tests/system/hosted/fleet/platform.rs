//! What a platform team has: a Git repository with the fleet's files, and the management cluster.

use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use management_cluster::ManagementCluster;
use serde_json::{Value, json};
use supervisor_runtime::config::Document;
use test_harness::hosted::{HostedApi, Tenant, chart};
use test_harness::{Address, CHANGE_TIMEOUT, SETTLE_TIMEOUT, Status, binary, eventually};

use super::server::Server;
use super::tool::Tool;
use crate::hosted::readme::registry::Registry;
use crate::hosted::shell::Shell;

/// The tenants of the example, in the order of their waves.
pub(super) const TENANTS: [&str; 3] = ["staging", "acme", "globex"];

pub(super) struct Platform<'a> {
    pub(super) tool: Tool,
    cluster: &'a ManagementCluster,
    /// Its directory is the working copy.
    shell: Shell,
    administrator: kube::Client,
}

/// A wait Job. Its times are in RFC 3339 and UTC, so they compare as text.
#[derive(Debug)]
pub(super) struct WaitJob {
    pub(super) name: String,
    pub(super) chart: String,
    pub(super) created: String,
    /// Empty unless the Job has succeeded.
    pub(super) completed: String,
}

impl<'a> Platform<'a> {
    /// Pushes two versions of the chart, and copies the example with this test's addresses and small tenants.
    pub(super) async fn new(
        cluster: &'a ManagementCluster,
        tool: Tool,
        registry: &Registry,
        server: &Server,
    ) -> Self {
        let tenant = Tenant::new(&cluster.kubeconfig(), "platform").await;
        let mut environment = registry.environment();
        environment.push(("KUBECONFIG", cluster.kubeconfig().display().to_string()));
        let shell = Shell::new(&tenant).with_environment(environment);
        let platform = Self { tool, cluster, shell, administrator: tenant.administrator().clone() };

        let commands = format!(
            "for version in 0.1.0 0.1.1; do
               helm package {chart} --version $version
               helm push hosted-control-plane-$version.tgz oci://$REGISTRY
             done
             ln -s {pilothouse} pilothouse
             cp -r charts/examples/fleet fleet
             sed -i s,registry.example/team,$REGISTRY, fleet/values.yaml
             sed -i s,https://git.example,{url}, fleet/setup/*.yaml
             git init --quiet --initial-branch=main
             git config user.name Test
             git config user.email test@example.com
             printf '%s\\n' '/*' '!/fleet' '!/add-ons' > .git/info/exclude
             git init --quiet --bare --initial-branch=main {origin}
             git remote add origin {origin}",
            chart = chart().display(),
            pilothouse = std::path::absolute(binary("pilothouse")).unwrap().display(),
            url = server.url(),
            origin = server.directory().join("platform.git").display(),
        );
        platform.run(&commands).await;

        let small = std::fs::read_to_string(chart().join("values-small.yaml")).unwrap();
        let mut small = Document::parse(&small, "values-small.yaml").unwrap();
        // There is no load balancer, and the tenants' host names do not resolve.
        small.set("apiServer.endpointAddresses", json!(["192.0.2.1"]));
        platform.edit("values.yaml", json!({"values": small}));
        platform
    }

    /// Runs commands in the working copy as a cluster administrator, and returns their output.
    pub(super) async fn run(&self, commands: &str) -> String {
        self.shell.run(&["sh", "-e"], commands).await
    }

    /// Writes a file of the working copy.
    pub(super) fn write(&self, file: &str, text: &str) {
        let path = self.shell.directory().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    /// Merges `change` into a file of the fleet's folder.
    pub(super) fn edit(&self, file: &str, change: Value) {
        let file = format!("fleet/{file}");
        let text = std::fs::read_to_string(self.shell.directory().join(&file)).unwrap();
        let mut document = Document::parse(&text, &file).unwrap();
        document.merge(serde_json::from_value(change).unwrap());
        self.write(&file, &serde_json::to_string_pretty(&document).unwrap());
    }

    /// Commits and pushes all changes. Returns the commit.
    pub(super) async fn commit(&self, message: &str) -> String {
        self.run(&format!("git add --all && git commit --message='{message}'")).await;
        self.push().await
    }

    /// Reverts the last commit. Returns the new one.
    pub(super) async fn revert(&self) -> String {
        self.run("git revert --no-edit HEAD").await;
        self.push().await
    }

    async fn push(&self) -> String {
        print!("{}", self.run("date +%T && git push --quiet origin main && git log --oneline -1").await);
        self.tool.notify(self).await;
        self.run("git rev-parse HEAD").await.trim().to_owned()
    }

    /// Waits until the tool reports that all waves have finished with `commit`.
    pub(super) async fn until_finished(&self, commit: &str) {
        let mut printed = String::new();
        eventually("all waves have finished", CHANGE_TIMEOUT * 3, async || {
            let result = self.tool.check_finished(self, commit).await;
            if let Err(state) = &result
                && *state != printed
            {
                println!("  {state}");
                printed.clone_from(state);
            }
            result
        })
        .await;
    }

    /// Runs kubectl in the management cluster.
    pub(super) async fn kubectl(&self, arguments: &[&str]) -> Result<String, String> {
        self.cluster.kubectl(arguments).await.map(|ran| ran.output).map_err(|error| error.to_string())
    }

    /// Returns the objects that `kubectl get` lists.
    pub(super) async fn list(&self, arguments: &[&str]) -> Result<Vec<Value>, String> {
        let list = self.kubectl(&[&["get", "--output=json"], arguments].concat()).await?;
        let mut list: Value = serde_json::from_str(&list).unwrap();
        Ok(serde_json::from_value(list["items"].take()).unwrap())
    }

    /// Returns a field of an object in a tenant's namespace.
    pub(super) async fn field(&self, tenant: &str, object: &str, path: &str) -> String {
        let output = format!("--output=jsonpath={{{path}}}");
        self.kubectl(&[&format!("-n=tenant-{tenant}"), "get", object, &output]).await.unwrap()
    }

    pub(super) async fn newest_wait_job(&self, tenant: &str) -> WaitJob {
        let namespace = format!("-n=tenant-{tenant}");
        let selector = "--selector=app.kubernetes.io/component=wait";
        let jobs = self.list(&[&namespace, "jobs", selector, "--sort-by=.metadata.creationTimestamp"]).await;
        let job = jobs.unwrap().pop().expect("the tenant has a wait Job");

        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        WaitJob {
            name: text(&job["metadata"]["name"]),
            chart: text(&job["metadata"]["labels"]["helm.sh/chart"]),
            created: text(&job["metadata"]["creationTimestamp"]),
            completed: text(&job["status"]["completionTime"]),
        }
    }

    pub(super) async fn status(&self, tenant: &str) -> Status {
        Status::run(tenant, &format!("tenant-{tenant}"), &self.cluster.kubeconfig(), &["--output=json"]).await
    }

    /// Returns the address of a tenant's API in the network of the node.
    pub(super) async fn address(&self, tenant: &str) -> Address {
        let ip = self.field(tenant, &format!("service/{tenant}-kube-apiserver"), ".spec.clusterIP").await;
        let network = self.cluster.node_network(1).unwrap();
        Address { network: Some(network), socket: format!("{ip}:6443").parse().unwrap() }
    }

    pub(super) async fn api(&self, tenant: &str) -> HostedApi<'a> {
        let secrets: Api<Secret> = Api::namespaced(self.administrator.clone(), &format!("tenant-{tenant}"));
        let data = secrets.get(&format!("{tenant}-kubeconfig")).await.unwrap().data.unwrap();
        let server = format!("https://{}", self.address(tenant).await.socket);
        HostedApi::at(self.cluster, &server, &format!("{tenant}-kube-apiserver"), &data["value"].0)
    }

    /// Runs kubectl in a tenant's cluster, once that cluster is awake.
    pub(super) async fn in_tenant(&self, tenant: &str, arguments: &[&str]) {
        let api = self.api(tenant).await;
        let responds = async || api.kubectl(1, &["get", "namespace", "default"]).await;
        eventually("the tenant's API responds", SETTLE_TIMEOUT, responds).await;
        api.kubectl(1, arguments).await.unwrap();
    }
}
