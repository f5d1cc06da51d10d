//! What a platform team has: a Git repository with a copy of charts/examples/fleet, a registry, an S3 server,
//! and a management cluster with a Gateway and the External Secrets Operator.

use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::time::Duration;

use base_process::Child;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use management_cluster::{HUB_ADDRESS, ManagementCluster};
use serde_json::{Value, json};
use supervisor_runtime::config::Document;

use super::external_secrets::{self, ExternalSecrets};
use super::git_server::GitServer;
use super::{ArgoCd, Flux, Tool};
use crate::hosted::gateway::start_gateway;
use crate::hosted::{HostedApi, Tenant, chart};
use crate::shell::Shell;
use crate::wait::with_polling_pause;
use crate::{
    Address, Backups, Endpoint, Minio, Registry, SETTLE_TIMEOUT, Status, binary, eventually, manual_block,
};

/// helm-controller runs as a process, with the arguments of this Deployment. They begin as upstream's.
const FAKE_HELM_CONTROLLER: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: helm-controller, namespace: flux-system}
spec:
  replicas: 0
  selector: {matchLabels: {app: helm-controller}}
  template:
    metadata: {labels: {app: helm-controller}}
    spec:
      containers: [{name: manager, image: unused, args: [--watch-all-namespaces, --log-level=info]}]
";

/// kubectl's list of all releases is expensive, and would take CPU time from the change that it waits for.
const LISTING_PAUSE: Duration = Duration::from_secs(4);

/// The port of a routed address that names none.
const GATEWAY_PORT: u16 = 443;

/// The example fleet. Dropping it stops the tool and the servers.
pub struct Fleet<'a> {
    /// The tool that runs the fleet.
    pub tool: Tool,
    cluster: &'a ManagementCluster,
    /// Its directory is the working copy.
    shell: Shell,
    administrator: kube::Client,
    argo_cd: RefCell<Option<ArgoCd>>,
    flux: RefCell<Option<Flux>>,
    registry: Registry,
    server: GitServer,
    _store: Minio,
    _gateway: Child,
    _external_secrets: ExternalSecrets,
}

/// A wait Job. Its times are in RFC 3339 and UTC, so they compare as text.
#[derive(Debug)]
pub struct WaitJob {
    /// The name of the Job.
    pub name: String,
    /// The name and the version of the chart.
    pub chart: String,
    /// When the tool has applied the change.
    pub created: String,
    /// Empty unless the Job has succeeded.
    pub completed: String,
}

impl<'a> Fleet<'a> {
    /// Starts the servers and the tool, pushes two versions of the chart, and copies the example.
    pub async fn start(cluster: &'a ManagementCluster, tool: Tool) -> Self {
        let tenant = Tenant::new(&cluster.kubeconfig(), "platform").await;
        let administrator = tenant.administrator().clone();
        let (registry, server) = (Registry::start().await, GitServer::start().await);
        let store = Minio::start_in(&cluster.outside_network().unwrap(), HUB_ADDRESS).await;
        let backups = Backups::at(store.url("{{ .Release.Name }}"));
        let backup = json!({"url": store.url("{{ .Release.Name }}"), "recipients": [backups.recipient()]});

        let mut environment = registry.environment();
        environment.push(("KUBECONFIG", cluster.kubeconfig().display().to_string()));
        environment.push(("GIT_URL", format!("{}/platform.git", server.url())));
        environment.push(("HTTPS_PROXY", server.url()));
        let shell = Shell::new(&tenant).with_environment(environment);

        cluster.kubectl(["create", "namespace", "gateways"]).await.unwrap();
        let gateway = start_gateway(cluster, shell.directory(), "gateways", GATEWAY_PORT).await;
        let fleet = Self {
            tool,
            cluster,
            shell,
            administrator,
            argo_cd: RefCell::default(),
            flux: RefCell::default(),
            registry,
            server,
            _store: store,
            _gateway: gateway,
            _external_secrets: ExternalSecrets::start(cluster).await,
        };

        fleet.create_repositories().await;
        fleet.adapt_values(backup).await;
        fleet.offer_backup_credentials(true).await;
        fleet.install_tool().await;
        fleet
    }

    async fn create_repositories(&self) {
        let commands = format!(
            "for version in 0.1.0 0.1.1; do
               helm package {chart} --version $version
               helm push hosted-control-plane-$version.tgz oci://$REGISTRY
             done
             ln -s {pilothouse} pilothouse
             cp -r charts/examples/fleet fleet
             sed -i s/TENANT_DOMAIN/example.com/ fleet/values.yaml
             git init --quiet --initial-branch=main
             git config user.name Test
             git config user.email test@example.com
             printf '%s\\n' '/*' '!/fleet' '!/add-ons' > .git/info/exclude
             git init --quiet --bare --initial-branch=main {origin}
             git remote add origin {origin}",
            chart = chart().display(),
            pilothouse = std::path::absolute(binary("pilothouse")).unwrap().display(),
            origin = self.server.directory().join("platform.git").display(),
        );
        self.run(&commands).await;
    }

    /// Puts this machine's addresses and credentials into the example, and changes nothing else.
    async fn adapt_values(&self, backup: Value) {
        let change = json!({
            "tool": self.tool.to_string(),
            "git": {"url": self.run("echo $GIT_URL").await.trim()},
            "chart": {"repository": self.run("echo $REGISTRY").await.trim()},
            "values": {"backup": backup},
        });
        self.edit("values.yaml", change);
    }

    /// Gives all tenants the chart's small preset.
    pub fn choose_small_size(&self) {
        self.edit("values.yaml", json!({"size": "small"}));
    }

    /// Adds the bucket's credentials to the store of the External Secrets Operator, or removes them.
    pub async fn offer_backup_credentials(&self, is_offered: bool) {
        self.apply(&external_secrets::store(is_offered).to_string()).await;
        self.run(
            "kubectl annotate externalsecrets --all --all-namespaces --overwrite force-sync=$(date +%s%N)",
        )
        .await;
    }

    async fn install_tool(&self) {
        match self.tool {
            Tool::ArgoCd => {
                let controllers = ArgoCd::start(self.cluster, &self.environment_of_tool()).await;
                self.argo_cd.replace(Some(controllers));
            }
            Tool::Flux => {
                self.run("kubectl create namespace flux-system").await;
                self.apply(FAKE_HELM_CONTROLLER).await;
                let controllers = Flux::start(self.cluster, &self.environment_of_tool(), &[]).await;
                self.flux.replace(Some(controllers));
            }
        }
    }

    /// The tool reaches the tenants through a proxy. Go sends no request for a loopback address there.
    fn environment_of_tool(&self) -> Vec<(&'static str, String)> {
        let mut environment = self.registry.environment();
        environment.push(("HTTPS_PROXY", self.server.url()));
        environment
    }

    /// Does what a rollout of helm-controller's Deployment would do.
    async fn restart_helm_controller(&self) {
        let path = "--output=jsonpath={.spec.template.spec.containers[0].args[*]}";
        let arguments =
            self.kubectl(&["-n=flux-system", "get", "deployment/helm-controller", path]).await.unwrap();
        let arguments: Vec<&str> = arguments.split_whitespace().collect();

        if let Some(flux) = &mut *self.flux.borrow_mut() {
            flux.restart_helm_controller(self.cluster, &self.environment_of_tool(), &arguments);
        }
    }

    /// Runs the guide's commands that give the tool access to the repository and the registry.
    pub async fn give_access(&self) {
        for (file, text) in [
            ("git-username", "unused"),
            ("git-password", "unused"),
            ("registry-username", Registry::USER),
            ("registry-password", Registry::PASSWORD),
            ("config.json", &std::fs::read_to_string(self.registry.login_file()).unwrap()),
        ] {
            self.write(file, text);
        }

        let commands = if self.tool == Tool::ArgoCd {
            manual_block("fleet-access-argo-cd")
        } else {
            manual_block("fleet-access-flux")
        };
        self.run(&commands).await;
    }

    /// Runs the guide's setup command.
    pub async fn set_up(&self) {
        self.run(&manual_block("fleet-setup")).await;
        if self.tool == Tool::Flux {
            self.restart_helm_controller().await;
        }
    }

    /// A client of the management cluster.
    pub fn administrator(&self) -> &kube::Client {
        &self.administrator
    }

    /// Lets the tool and the shell reach a tenant's API through the Gateway, until the result is dropped.
    pub fn expose(&self, tenant: &str) -> Endpoint {
        let network = Some(self.cluster.node_network(1).unwrap());
        let gateway = Address { network, socket: (Ipv4Addr::LOCALHOST, GATEWAY_PORT).into() };
        self.server.tunnel(&format!("api.{tenant}.example.com:{GATEWAY_PORT}"), &gateway)
    }

    /// Applies objects to the management cluster.
    pub async fn apply(&self, objects: &str) {
        self.write("objects.yaml", objects);
        self.run("kubectl apply --filename objects.yaml").await;
    }

    /// Runs commands in the working copy as a cluster administrator, and returns their output.
    pub async fn run(&self, commands: &str) -> String {
        self.shell.run(&["sh", "-e"], commands).await
    }

    /// Writes a file of the working copy.
    pub fn write(&self, file: &str, text: &str) {
        let path = self.shell.directory().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        base_fs::write_public(&path, text.as_bytes()).unwrap();
    }

    /// Merges `change` into a file of the fleet's folder.
    pub fn edit(&self, file: &str, change: Value) {
        let file = format!("fleet/{file}");
        let text = std::fs::read_to_string(self.shell.directory().join(&file)).unwrap();
        let mut document = Document::parse(&text, &file).unwrap();
        document.merge(serde_json::from_value(change).unwrap());
        self.write(&file, &serde_json::to_string_pretty(&document).unwrap());
    }

    /// Commits and pushes all changes. Returns the commit.
    pub async fn commit(&self, message: &str) -> String {
        self.run(&format!("git add --all && git commit --message='{message}'")).await;
        self.push().await
    }

    /// Reverts the last commit. Returns the new one.
    pub async fn revert(&self) -> String {
        self.run("git revert --no-edit HEAD").await;
        self.push().await
    }

    async fn push(&self) -> String {
        print!("{}", self.run("date +%T && git push --quiet origin main && git log --oneline -1").await);
        self.tool.notify(self).await;
        self.run("git rev-parse HEAD").await.trim().to_owned()
    }

    /// Waits until the tool reports that all waves have finished with `commit`.
    pub async fn until_finished(&self, commit: &str, timeout: Duration) {
        let tenants = std::fs::read_dir(self.shell.directory().join("fleet/tenants")).unwrap().count();
        let mut printed = String::new();
        let finished = eventually("all waves have finished", timeout, async || {
            let result = self.tool.check_finished(self, commit, tenants).await;
            if let Err(state) = &result
                && *state != printed
            {
                println!("  {state}");
                printed.clone_from(state);
            }
            result
        });
        with_polling_pause(LISTING_PAUSE, finished).await;
    }

    /// Runs kubectl in the management cluster.
    pub async fn kubectl(&self, arguments: &[&str]) -> Result<String, String> {
        self.cluster.kubectl(arguments).await.map(|ran| ran.output).map_err(|error| error.to_string())
    }

    /// Returns the objects that `kubectl get` lists.
    pub async fn list(&self, arguments: &[&str]) -> Result<Vec<Value>, String> {
        let list = self.kubectl(&[&["get", "--output=json"], arguments].concat()).await?;
        let mut list: Value = serde_json::from_str(&list).unwrap();
        Ok(serde_json::from_value(list["items"].take()).unwrap())
    }

    /// Returns a field of an object in a tenant's namespace.
    pub async fn field(&self, tenant: &str, object: &str, path: &str) -> String {
        let output = format!("--output=jsonpath={{{path}}}");
        self.kubectl(&[&format!("-n=tenant-{tenant}"), "get", object, &output]).await.unwrap()
    }

    /// Returns the wait Job of the last change that has reached a tenant.
    pub async fn newest_wait_job(&self, tenant: &str) -> WaitJob {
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

    /// Runs `pilothouse status` for a tenant.
    pub async fn status(&self, tenant: &str) -> Status {
        Status::run(tenant, &format!("tenant-{tenant}"), &self.cluster.kubeconfig(), &["--output=json"]).await
    }

    /// Returns the address of a tenant's API in the network of the node.
    pub async fn address(&self, tenant: &str) -> Address {
        let ip = self.field(tenant, &format!("service/{tenant}-kube-apiserver"), ".spec.clusterIP").await;
        let network = self.cluster.node_network(1).unwrap();
        Address { network: Some(network), socket: format!("{ip}:6443").parse().unwrap() }
    }

    /// Returns a client for the API of a tenant.
    pub async fn api(&self, tenant: &str) -> HostedApi<'a> {
        let secrets: Api<Secret> = Api::namespaced(self.administrator.clone(), &format!("tenant-{tenant}"));
        let data = secrets.get(&format!("{tenant}-kubeconfig")).await.unwrap().data.unwrap();
        let server = format!("https://{}", self.address(tenant).await.socket);
        HostedApi::at(self.cluster, &server, &format!("{tenant}-kube-apiserver"), &data["value"].0)
    }

    /// Runs kubectl in a tenant's cluster, once that cluster is awake.
    pub async fn in_tenant(&self, tenant: &str, arguments: &[&str]) {
        let api = self.api(tenant).await;
        let responds = async || api.kubectl(1, &["get", "namespace", "default"]).await;
        eventually("the tenant's API responds", SETTLE_TIMEOUT, responds).await;
        api.kubectl(1, arguments).await.unwrap();
    }
}
