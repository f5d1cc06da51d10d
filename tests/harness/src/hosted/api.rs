//! Access to a hosted API server through its Service, with the admin kubeconfig from its Secret.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_names::Component;
use base_names::objects::KUBECONFIG_KEY;
use k8s_openapi::api::core::v1::{Secret, Service};
use kube::config::{KubeConfigOptions, Kubeconfig};
use management_cluster::ManagementCluster;
use serde_json::json;

use crate::hosted::release::Release;
use crate::hosted::tenant::{Tenant, write_kubeconfig};
use crate::{component, eventually};

/// A new controller may have to wait until the previous leader's lease expires.
const POD_CIDR_TIMEOUT: Duration = Duration::from_secs(60);

/// The network location of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location {
    /// On a node of the management cluster.
    Node(u8),
    /// Outside the management cluster.
    Outside,
}

/// The address and admin credentials of a hosted control plane.
pub struct HostedApi<'a> {
    cluster: &'a ManagementCluster,
    directory: tempfile::TempDir,
    server: String,
    server_name: String,
}

impl<'a> HostedApi<'a> {
    /// Waits for the kubeconfig Secret, and looks up the Service's address.
    pub async fn new(
        cluster: &'a ManagementCluster,
        tenant: &Tenant,
        release: &Release<'_>,
        timeout: Duration,
    ) -> Self {
        let objects = release.objects();
        let kubeconfig = eventually("the admin kubeconfig exists", timeout, async || {
            stored_kubeconfig(tenant, release).await
        })
        .await;
        let service_name = objects.component(Component::KubeApiserver);
        let service = tenant.objects::<Service>().get(&service_name).await.unwrap();
        let address = service.spec.and_then(|spec| spec.cluster_ip).expect("the Service has an address");
        let address = std::net::SocketAddr::new(address.parse().unwrap(), 6443);
        Self::at(cluster, &format!("https://{address}"), &service_name, &kubeconfig)
    }

    /// Describes the API server at the URL `server`, whose certificate has the name `server_name`.
    #[must_use]
    pub fn at(cluster: &'a ManagementCluster, server: &str, server_name: &str, kubeconfig: &[u8]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        write(&directory.path().join("kubeconfig"), kubeconfig);
        Self { cluster, directory, server: server.to_owned(), server_name: server_name.to_owned() }
    }

    /// Updates the kubeconfig file if the Secret has changed. Running clients pick up the new file.
    pub async fn refresh_kubeconfig(&self, tenant: &Tenant, release: &Release<'_>) {
        let Ok(kubeconfig) = stored_kubeconfig(tenant, release).await else { return };
        if std::fs::read(self.kubeconfig()).unwrap() != kubeconfig {
            self.replace_kubeconfig(&kubeconfig);
        }
    }

    /// Atomically replaces the kubeconfig file.
    pub fn replace_kubeconfig(&self, kubeconfig: &[u8]) {
        let next = self.directory.path().join("next");
        write(&next, kubeconfig);
        std::fs::rename(next, self.kubeconfig()).unwrap();
    }

    /// Returns the path of the admin kubeconfig, as last fetched.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.directory.path().join("kubeconfig")
    }

    /// Returns the Service's URL, which is reachable from the nodes.
    #[must_use]
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Returns the TLS server name.
    #[must_use]
    pub fn server_name(&self) -> &str {
        &self.server_name
    }

    /// Returns the admin client configuration for use in a [`crate::NetworkNamespace`].
    pub async fn configuration(&self) -> kube::Config {
        self.configuration_of(&self.kubeconfig()).await
    }

    /// Like [`Self::configuration`], with the credentials from `kubeconfig`.
    pub async fn configuration_of(&self, kubeconfig: &Path) -> kube::Config {
        let mut kubeconfig = Kubeconfig::read_from(kubeconfig).unwrap();
        let cluster = kubeconfig.clusters.first_mut().and_then(|named| named.cluster.as_mut());
        let cluster = cluster.expect("the kubeconfig names a cluster");
        cluster.server = Some(self.server.clone());
        cluster.tls_server_name = Some(self.server_name.clone());
        let options = KubeConfigOptions::default();
        let mut configuration = kube::Config::from_custom_kubeconfig(kubeconfig, &options).await.unwrap();
        // By default, kube silently retries 429, 503 and 504.
        configuration.default_retry = false;
        configuration
    }

    /// Writes a kubeconfig that authenticates with `token`, and returns its path.
    #[must_use]
    pub fn kubeconfig_with(&self, token: &str) -> PathBuf {
        let path = tempfile::tempdir_in(&self.directory).unwrap().keep().join("kubeconfig");
        write_kubeconfig(&path, &self.kubeconfig(), "default", token);
        path
    }

    /// Runs kubectl on a node, through the Service.
    pub async fn kubectl(&self, node: u8, arguments: &[&str]) -> Result<String, String> {
        self.kubectl_as(node, &self.kubeconfig(), arguments).await
    }

    /// Like [`Self::kubectl`], with the credentials from `kubeconfig`.
    pub async fn kubectl_as(
        &self,
        node: u8,
        kubeconfig: &Path,
        arguments: &[&str],
    ) -> Result<String, String> {
        let kubeconfig = format!("--kubeconfig={}", kubeconfig.display());
        let server = format!("--server={}", self.server);
        let name = format!("--tls-server-name={}", self.server_name);
        let mut line = vec![kubeconfig.as_str(), server.as_str(), name.as_str(), "--request-timeout=10s"];
        line.extend(arguments);
        let ran = self.cluster.node_exec(node, component("kubectl"), line).await;
        ran.map(|ran| ran.output).map_err(|error| error.to_string())
    }

    /// Returns the server URL in the kubeconfig.
    #[must_use]
    pub fn kubeconfig_server(&self) -> String {
        let kubeconfig = Kubeconfig::read_from(self.kubeconfig()).unwrap();
        let cluster = kubeconfig.clusters.into_iter().next().and_then(|named| named.cluster);
        cluster.and_then(|cluster| cluster.server).expect("the kubeconfig names a server")
    }

    /// Runs kubectl with the unmodified kubeconfig, so it connects to the URL in that file.
    pub async fn kubectl_direct(&self, location: Location, arguments: &[&str]) -> Result<String, String> {
        let kubeconfig = format!("--kubeconfig={}", self.kubeconfig().display());
        let line = [&[kubeconfig.as_str(), "--request-timeout=10s"], arguments].concat();
        let ran = match location {
            Location::Node(node) => self.cluster.node_exec(node, component("kubectl"), line).await,
            Location::Outside => self.cluster.outside_exec(component("kubectl"), line).await,
        };
        ran.map(|ran| ran.output).map_err(|error| error.to_string())
    }

    /// Applies objects, given as JSON.
    pub async fn apply(&self, node: u8, objects: &serde_json::Value) {
        let file = self.directory.path().join("objects.json");
        write(&file, objects.to_string().as_bytes());
        let file = format!("--filename={}", file.display());
        self.kubectl(node, &["apply", "--server-side", &file]).await.unwrap();
    }

    /// Registers a fake Node and returns its Pod CIDRs as a JSON list.
    pub async fn pod_cidrs_of_new_node(&self, name: &str) -> String {
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}});
        self.apply(1, &node).await;
        eventually("the Node has Pod CIDRs", POD_CIDR_TIMEOUT, async || {
            let ranges =
                self.kubectl(1, &["get", "node", name, "--output=jsonpath={.spec.podCIDRs}"]).await?;
            if ranges.is_empty() { Err("it has none".to_owned()) } else { Ok(ranges) }
        })
        .await
    }
}

async fn stored_kubeconfig(tenant: &Tenant, release: &Release<'_>) -> Result<Vec<u8>, String> {
    let secrets = tenant.objects::<Secret>();
    let secret = secrets.get_opt(&release.objects().kubeconfig()).await.map_err(|error| error.to_string())?;
    let data = secret.and_then(|secret| secret.data?.remove(KUBECONFIG_KEY));
    data.map(|bytes| bytes.0).ok_or_else(|| "no such Secret".to_owned())
}

fn write(path: &Path, bytes: &[u8]) {
    let mut file =
        std::fs::OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(path).unwrap();
    file.write_all(bytes).unwrap();
}

/// Returns an API server's metrics. They exceed the 1 MiB of kubectl's output that a test keeps.
pub async fn api_server_metrics(client: &kube::Client) -> String {
    client.request_text(http::Request::get("/metrics").body(Vec::new()).unwrap()).await.unwrap()
}
