//! The add-ons that run on the hosted cluster's nodes, and what their objects have in common. No I/O.

mod core_dns;
pub(crate) mod konnectivity;
mod kube_proxy;

use pki_certificates::sha256_hex;
use serde_json::{Value, json};

use crate::node_objects::{KUBE_SYSTEM, NodeObjects};
use crate::node_settings::Addon;
use crate::roles::object;
use crate::{Desired, HostPort, Resource};

/// The directory in which the kubelet mounts a Pod's token and the cluster CA bundle.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

pub(crate) fn desired(objects: &NodeObjects<'_>, api_server: &HostPort) -> Vec<Desired> {
    let addons = &objects.settings.addons;
    let mut list = existing_if(addons.kube_proxy.enabled, kube_proxy::desired(objects, api_server));
    list.extend(konnectivity::agents(objects, api_server));
    list.extend(core_dns::desired(objects));
    list
}

fn existing_if(exists: bool, list: impl IntoIterator<Item = Desired>) -> Vec<Desired> {
    list.into_iter().map(|desired| Desired { exists, ..desired }).collect()
}

fn service_account(name: &str) -> Desired {
    object(Resource::ServiceAccount, KUBE_SYSTEM, name, Value::Null)
}

fn from_field(variable: &str, path: &str) -> Value {
    json!({ "name": variable, "valueFrom": { "fieldRef": { "fieldPath": path } } })
}

/// A Deployment or `DaemonSet` with one container, which has the name of its ServiceAccount.
struct Workload<'a> {
    resource: Resource,
    name: &'a str,
    /// The value of the label `k8s-app`, by which other software finds the Pods.
    app: &'a str,
    settings: &'a Addon,
    default_resources: Value,
    /// The content of files that the Pods read only at startup.
    configuration: &'a str,
    spec: Value,
    pod: Value,
    container: Value,
}

impl Workload<'_> {
    fn desired(self, objects: &NodeObjects<'_>) -> Desired {
        let Self { mut spec, mut pod, mut container, .. } = self;
        container["name"] = self.name.into();
        container["imagePullPolicy"] = "IfNotPresent".into();
        container["resources"] =
            self.settings.resources.clone().map_or(self.default_resources, Value::Object);
        pod["containers"] = json!([container]);
        pod["serviceAccountName"] = self.name.into();
        pod["nodeSelector"] = json!({ "kubernetes.io/os": "linux" });
        let secrets = &objects.settings.addons.image_pull_secrets;
        if !secrets.is_empty() {
            pod["imagePullSecrets"] = secrets.iter().map(|name| json!({ "name": name })).collect();
        }
        let labels = json!({ "k8s-app": self.app });
        let annotations = json!({
            "pilothouse.io/ca-bundle-hash": objects.pod_bundle_hash,
            "pilothouse.io/configuration-hash": short_hash(self.configuration),
        });
        spec["selector"] = json!({ "matchLabels": labels });
        spec["template"] =
            json!({ "metadata": { "labels": labels, "annotations": annotations }, "spec": pod });
        // A comparison with the live object ignores extra fields, so it misses a removed setting.
        let hash = short_hash(&spec.to_string());
        let mut desired = object(self.resource, KUBE_SYSTEM, self.name, json!({ "spec": spec }));
        desired.body["metadata"]["labels"]["k8s-app"] = self.app.into();
        desired.body["metadata"]["annotations"] = json!({ "pilothouse.io/spec-hash": hash });
        desired
    }
}

pub(crate) fn short_hash(text: &str) -> String {
    let mut hash = sha256_hex(text.as_bytes());
    hash.truncate(16);
    hash
}
