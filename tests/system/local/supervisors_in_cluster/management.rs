//! A management cluster without nodes. It provides the credentials, RBAC rules and DNS names that
//! kubelet and the chart would give a Pod.
//!
//! The Pods use the certificate-authority of `pilothouse up`. The test copies its bundles into the
//! trust ConfigMap.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use base_fs::write_private;
use base_names::{Component, files};
use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{ConfigMap, ServiceAccount};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::Client;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::core::NamespaceResourceScope;
use net::management_api::{ManagementAccess, ManagementApi};
use pki_authority::authn::Caller;
use pki_certificates::PublishedGenerations;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_harness::{LocalPlane, SMALLEST, client, create_namespace, shell};
use time::OffsetDateTime;

pub(crate) const NAMESPACE: &str = "tenants";

pub(crate) struct Management {
    pub(crate) plane: LocalPlane,
    pub(crate) client: Client,
    directory: TempDir,
    authority: String,
}

impl Management {
    /// Must run in private network and mount namespaces, because it mounts a file over
    /// `/etc/hosts`.
    pub(crate) async fn new(arguments: &[&str]) -> Self {
        let directory = TempDir::with_prefix("pilothouse-hosting-").unwrap();
        let hosts = directory.path().join("hosts");
        write_private(&hosts, b"127.0.0.1 localhost\n").unwrap();
        shell(&format!("ip link set lo up; mount --bind {} /etc/hosts", hosts.display())).await;
        let plane = LocalPlane::ready(&[&SMALLEST, arguments].concat()).await;
        let client = client(&plane.kubeconfig()).await;
        create_namespace(&client, NAMESPACE).await;
        let authority = peers_of(&plane)["certificate-authority"]["url"].as_str().unwrap().to_owned();
        Self { plane, client, directory, authority }
    }

    pub(crate) fn server(&self) -> String {
        format!("https://127.0.0.1:{}", self.plane.port())
    }

    pub(crate) fn authority(&self) -> &str {
        &self.authority
    }

    /// The directory that holds a Pod's volumes.
    pub(crate) fn home(&self, pod: &str) -> PathBuf {
        self.directory.path().join(pod)
    }

    /// Adds an entry to `/etc/hosts`.
    pub(crate) fn resolve(&self, name: &str, address: &str) {
        let hosts = self.directory.path().join("hosts");
        let mut file = std::fs::File::options().append(true).open(hosts).unwrap();
        writeln!(file, "{address} {name}").unwrap();
    }

    /// Removes a name from `/etc/hosts`. The file is a mount, so it is changed in place.
    pub(crate) fn unresolve(&self, name: &str) {
        let hosts = self.directory.path().join("hosts");
        let others = std::fs::read_to_string(&hosts).unwrap().replace(name, &"x".repeat(name.len()));
        std::fs::File::options().write(true).open(hosts).unwrap().write_all(others.as_bytes()).unwrap();
    }

    /// Writes a Pod's credentials for the management API and for the certificate-authority.
    pub(crate) async fn admit(&self, pod: &str, account: &str, component: Component, names: &[&str]) {
        let credentials = self.home(pod).join("credentials");
        std::fs::create_dir_all(&credentials).unwrap();
        let bundle = std::fs::read_to_string(self.plane.state_directory().join("trust/cluster.crt")).unwrap();
        write_private(&credentials.join("ca.crt"), bundle.as_bytes()).unwrap();
        write_private(&credentials.join("namespace"), NAMESPACE.as_bytes()).unwrap();
        write_private(&credentials.join("token"), self.token(account).await.as_bytes()).unwrap();
        let caller = Caller {
            component,
            instance: pod.to_owned(),
            names: names.iter().map(|name| name.parse().unwrap()).collect(),
        };
        pki_authority::authn::enroll(
            &self.plane.state_directory().join("callers"),
            &caller,
            &self.home(pod).join("caller-token"),
            OffsetDateTime::now_utc(),
            Duration::from_secs(24 * 3600),
        )
        .unwrap();
    }

    /// A management API client with the credentials of `pod`.
    pub(crate) fn api_of(&self, pod: &str) -> ManagementApi {
        let arguments =
            ManagementAccess { url: Some(self.server()), credentials: self.home(pod).join("credentials") };
        arguments.connect().unwrap()
    }

    /// Creates a ServiceAccount with a Role of these rules.
    pub(crate) async fn account(&self, name: &str, rules: &[(&str, &str, &str, &[&str])]) {
        let rules: Vec<Value> = rules
            .iter()
            .map(|(group, resource, object, verbs)| {
                json!({ "apiGroups": [group], "resources": [resource], "resourceNames": [object], "verbs": verbs })
            })
            .collect();
        self.create::<ServiceAccount>(json!({ "metadata": { "name": name } })).await;
        self.create::<Role>(json!({ "metadata": { "name": name }, "rules": rules })).await;
        self.create::<RoleBinding>(json!({
            "metadata": { "name": name },
            "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name },
            "subjects": [{ "kind": "ServiceAccount", "name": name, "namespace": NAMESPACE }]
        }))
        .await;
    }

    /// Publishes the trust bundles as the certificate-authority would, with `more` appended to
    /// `etcd.crt`.
    pub(crate) async fn publish_trust(&self, more: &str) {
        let trust = self.plane.state_directory().join("trust");
        let mut data = serde_json::Map::new();
        let generations = PublishedGenerations { admin_kubeconfig: Some(1), ..Default::default() };
        data.insert(files::GENERATIONS.to_owned(), generations.to_json().into());
        for bundle in ["cluster.crt", "etcd.crt", "etcd-peer.crt", "front-proxy.crt", "internal.crt"] {
            let mut text = std::fs::read_to_string(trust.join(bundle)).unwrap();
            if bundle == "etcd.crt" {
                text.push_str(more);
            }
            data.insert(bundle.to_owned(), text.into());
        }

        let maps: Api<ConfigMap> = self.objects();
        let anchor = match maps.get_opt("demo-anchor").await.unwrap() {
            Some(anchor) => anchor,
            None => self.create::<ConfigMap>(json!({ "metadata": { "name": "demo-anchor" } })).await,
        };

        let owner = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "name": "demo-anchor", "uid": anchor.metadata.uid
        });
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": data,
            "metadata": { "name": "demo-trust", "ownerReferences": [owner] }
        });
        maps.patch("demo-trust", &PatchParams::apply("test"), &Patch::Apply(&map)).await.unwrap();
    }

    pub(crate) fn objects<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), NAMESPACE)
    }

    pub(crate) async fn create<K>(&self, object: Value) -> K
    where
        K: kube::Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + std::fmt::Debug
            + Serialize
            + DeserializeOwned,
    {
        let object = serde_json::from_value(object).unwrap();
        self.objects().create(&PostParams::default(), &object).await.unwrap()
    }

    async fn token(&self, account: &str) -> String {
        let request = json!({
            "metadata": {},
            "spec": { "audiences": ["https://kubernetes.default.svc"], "expirationSeconds": 3600 }
        });
        let request: TokenRequest = serde_json::from_value(request).unwrap();
        let accounts: Api<ServiceAccount> = self.objects();
        let issued = accounts.create_token_request(account, &PostParams::default(), &request).await.unwrap();
        issued.status.unwrap().token
    }
}

/// The section `peers`, which all supervisors of `pilothouse up` share.
pub(crate) fn peers_of(plane: &LocalPlane) -> Value {
    let values = std::fs::read(plane.state_directory().join("instances/etcd-0/values.json")).unwrap();
    serde_json::from_slice::<Value>(&values).unwrap()["peers"].take()
}
