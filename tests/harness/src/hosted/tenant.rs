//! A namespace that enforces the restricted Pod Security Standard, and a user who has only the
//! built-in `admin` role in it.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{Api, DeleteParams, PostParams};
use kube::config::Kubeconfig;
use serde_json::json;

/// The name of the tenant's service account.
const NAME: &str = "tenant";

/// The user who installs releases.
pub struct Tenant {
    namespace: String,
    kubeconfig: PathBuf,
    administrator: kube::Client,
    directory: tempfile::TempDir,
}

impl Tenant {
    /// Creates the namespace and the tenant, using the cluster administrator's kubeconfig.
    pub async fn new(admin_kubeconfig: &Path, namespace: &str) -> Self {
        let administrator = crate::client(admin_kubeconfig).await;
        let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
        let object = json!({"metadata": {"name": namespace, "labels": labels}});
        create::<Namespace>(&Api::all(administrator.clone()), object).await;
        let directory = tempfile::tempdir().unwrap();
        let kubeconfig = directory.path().join("kubeconfig");
        let tenant = Self { namespace: namespace.to_owned(), kubeconfig, administrator, directory };
        let token = tenant.account(NAME, "ClusterRole", "admin").await;
        write_kubeconfig(&tenant.kubeconfig, admin_kubeconfig, namespace, &token);
        tenant
    }

    /// Creates a user with only these RBAC `rules` in the namespace. Returns the user's kubeconfig.
    pub async fn restricted_user(&self, name: &str, rules: serde_json::Value) -> PathBuf {
        create(&self.objects::<Role>(), json!({"metadata": {"name": name}, "rules": rules})).await;
        let token = self.account(name, "Role", name).await;
        let kubeconfig = self.directory.path().join(name);
        write_kubeconfig(&kubeconfig, &self.kubeconfig, &self.namespace, &token);
        kubeconfig
    }

    /// Creates a service account that is bound to a role. Returns a token for it.
    async fn account(&self, name: &str, kind: &str, role: &str) -> String {
        let accounts = self.objects::<ServiceAccount>();
        create(&accounts, json!({"metadata": {"name": name}})).await;
        let binding = json!({
            "metadata": {"name": name},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": role},
            "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": self.namespace}],
        });
        create(&self.objects::<RoleBinding>(), binding).await;
        let request = TokenRequest {
            spec: TokenRequestSpec { expiration_seconds: Some(6 * 3600), ..TokenRequestSpec::default() },
            ..TokenRequest::default()
        };
        let response = accounts.create_token_request(name, &PostParams::default(), &request).await.unwrap();
        response.status.expect("a token").token
    }

    /// Returns the namespace.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Returns the tenant's kubeconfig, which defaults to the namespace.
    #[must_use]
    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// Runs kubectl as the tenant. Panics if it prints a warning.
    pub async fn kubectl(&self, line: &[&str]) -> Result<String, String> {
        let components = crate::components();
        let ran = management_cluster::kubectl(&components, &self.kubeconfig, line).await;
        let ran = ran.map_err(|error| error.to_string())?;
        assert!(!ran.stderr.contains("Warning"), "{line:?}: {}", ran.stderr);
        Ok(ran.output)
    }

    /// Returns a cluster administrator's client, for checks that the tenant has no permission for.
    #[must_use]
    pub fn administrator(&self) -> &kube::Client {
        &self.administrator
    }

    /// Returns the administrator's API for one kind of object in the namespace.
    #[must_use]
    pub fn objects<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = kube::core::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.administrator.clone(), &self.namespace)
    }

    /// Deletes the namespace and its contents.
    pub async fn delete(&self) {
        let namespaces: Api<Namespace> = Api::all(self.administrator.clone());
        namespaces.delete(&self.namespace, &DeleteParams::default()).await.unwrap();
    }
}

async fn create<K>(api: &Api<K>, object: serde_json::Value)
where
    K: Clone + std::fmt::Debug + serde::de::DeserializeOwned + serde::Serialize,
{
    let object: K = serde_json::from_value(object).unwrap();
    api.create(&PostParams::default(), &object).await.unwrap();
}

/// Writes a kubeconfig with the administrator's cluster entry and `token` as the credentials.
pub(crate) fn write_kubeconfig(path: &Path, admin_kubeconfig: &Path, namespace: &str, token: &str) {
    let read = Kubeconfig::read_from(admin_kubeconfig).unwrap();
    let cluster = read.clusters.first().and_then(|named| named.cluster.clone()).expect("a cluster");
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": NAME,
        "clusters": [{"name": NAME, "cluster": cluster}],
        "users": [{"name": NAME, "user": {"token": token}}],
        "contexts": [{"name": NAME, "context": {"cluster": NAME, "user": NAME, "namespace": namespace}}],
    });
    let mut file = std::fs::OpenOptions::new().create_new(true).write(true).mode(0o600).open(path).unwrap();
    file.write_all(kubeconfig.to_string().as_bytes()).unwrap();
}
