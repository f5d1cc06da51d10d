//! What the objects of all add-ons have in common.

use base_names::timings::Keepalive;
use serde_json::{Value, json};
use supervisor_runtime::config::nodes::Scheduling;

use crate::node_inputs::NodeObjects;
use crate::reconcile::desired::{Desired, KUBE_SYSTEM, Resource, object, short_hash};
use crate::reconcile::edits::variable_path;

/// The directory in which the kubelet mounts a Pod's token and the cluster CA bundle.
pub(super) const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Marks all objects in `list` to be applied if `exists`, and else to be deleted.
pub(super) fn existing_if(exists: bool, list: impl IntoIterator<Item = Desired>) -> Vec<Desired> {
    list.into_iter().map(|desired| Desired { exists, ..desired }).collect()
}

pub(super) fn service_account(name: &str) -> Desired {
    object(Resource::ServiceAccount, KUBE_SYSTEM, name, Value::Null)
}

/// Returns an environment variable whose value is the Pod's field at `path`.
pub(super) fn from_field(variable: &str, path: &str) -> Value {
    json!({ "name": variable, "valueFrom": { "fieldRef": { "fieldPath": path } } })
}

/// A Deployment or `DaemonSet` with one container, which has the name of its ServiceAccount.
pub(super) struct Workload<'a> {
    pub(super) resource: Resource,
    pub(super) name: &'a str,
    /// The value of the label `k8s-app`, by which other software finds the Pods.
    pub(super) app: &'a str,
    /// The container's requests and limits.
    pub(super) resources: Value,
    /// The content of files that the Pods read only at startup, if any. A change restarts the Pods.
    pub(super) configuration: &'a str,
    /// The add-on's own fields of the workload's spec.
    pub(super) spec: Value,
    /// The add-on's own fields of the Pod's spec.
    pub(super) pod: Value,
    /// The add-on's own fields of the container.
    pub(super) container: Value,
}

impl Workload<'_> {
    /// Builds the object, and adds the fields that all add-ons share.
    pub(super) fn desired(self, objects: &NodeObjects<'_>, scheduling: &Scheduling) -> Desired {
        let Self { mut spec, mut pod, mut container, .. } = self;

        container["name"] = self.name.into();
        container["imagePullPolicy"] = "IfNotPresent".into();
        container["resources"] = self.resources;
        // The field is usually absent, and Kubernetes then mounts a token.
        let is_api_client = pod["automountServiceAccountToken"] != false;
        let mut editable = Vec::new();
        if is_api_client {
            editable.extend(add_keepalive(&mut container, self.name));
        }

        pod["containers"] = json!([container]);
        pod["serviceAccountName"] = self.name.into();
        pod["nodeSelector"] = json!({ "kubernetes.io/os": "linux" });
        editable.extend(add_scheduling(&mut pod, scheduling));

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

        // A comparison with the live object ignores extra fields, so it would miss a removed setting.
        // The hash in an annotation makes that change visible.
        let hash = short_hash(&spec.to_string());
        let mut desired = object(self.resource, KUBE_SYSTEM, self.name, json!({ "spec": spec }));
        desired.body["metadata"]["labels"]["k8s-app"] = self.app.into();
        desired.body["metadata"]["annotations"] = json!({ "pilothouse.io/spec-hash": hash });
        Desired { editable, ..desired }
    }
}

/// Sets the scheduling fields that the operator has given. Returns the paths of the others, which a
/// tenant may set.
fn add_scheduling(pod: &mut Value, scheduling: &Scheduling) -> Vec<String> {
    let mut editable = Vec::new();
    for (field, given) in [
        ("nodeSelector", json!(scheduling.node_selector)),
        ("tolerations", json!(scheduling.tolerations)),
        ("affinity", json!(scheduling.affinity)),
    ] {
        if given == json!({}) || given == json!([]) {
            editable.push(format!(".spec.template.spec.{field}"));
        } else {
            pod[field] = given;
        }
    }
    editable
}

/// Adds the variables with which client-go notices a dead API server. Returns the paths of their
/// values, which a tenant may change.
fn add_keepalive(container: &mut Value, container_name: &str) -> Vec<String> {
    let mut variables = container["env"].as_array().cloned().unwrap_or_default();
    let mut paths = Vec::new();
    for (name, value) in Keepalive::API_CLIENT.client_go_variables() {
        variables.push(json!({ "name": name, "value": value }));
        paths.push(variable_path(container_name, name));
    }
    container["env"] = variables.into();
    paths
}
